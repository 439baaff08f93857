//! The hash function of Cassandra's partitioner: the 128-bit, x64 variant of Murmur3. A token is
//! the first half of the hash.
//!
//! The function differs from Appleby's `MurmurHash3_x64_128`. Cassandra's implementation is in
//! Java, where bytes are signed, so it sign-extends bytes above 127 in the tail (the last bytes,
//! which do not fill a block). Tokens determine where data is stored, so Cassandra and its drivers
//! have to keep this quirk.

const C1: u64 = 0x87c3_7b91_1142_53d5;
const C2: u64 = 0x4cf5_ad43_2745_937f;

/// Returns both halves of Cassandra's Murmur3 hash with seed 0. The hash is not cryptographic:
/// anyone who chooses the input can produce collisions. Use it only for placement, and for
/// comparisons among trusted nodes.
pub fn murmur3(bytes: &[u8]) -> (u64, u64) {
    let mut h1 = 0_u64;
    let mut h2 = 0_u64;
    let (blocks, tail) = bytes.as_chunks::<16>();
    for block in blocks {
        let block = u128::from_le_bytes(*block);
        h1 ^= mix(low(block), C1, 31, C2);
        h1 = h1.rotate_left(27).wrapping_add(h2);
        h1 = h1.wrapping_mul(5).wrapping_add(0x52dc_e729);
        h2 ^= mix(low(block >> 64), C2, 33, C1);
        h2 = h2.rotate_left(31).wrapping_add(h1);
        h2 = h2.wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }
    let (first, second) = tail.split_at(tail.len().min(8));
    h2 ^= mix(extended(second), C2, 33, C1);
    h1 ^= mix(extended(first), C1, 31, C2);

    let length = bytes.len() as u64;
    h1 ^= length;
    h2 ^= length;
    h1 = h1.wrapping_add(h2);
    h2 = h2.wrapping_add(h1);
    h1 = finish(h1);
    h2 = finish(h2);
    h1 = h1.wrapping_add(h2);
    (h1, h2.wrapping_add(h1))
}

/// Returns the low 64 bits of `block`.
fn low(block: u128) -> u64 {
    let [b0, b1, b2, b3, b4, b5, b6, b7, ..] = block.to_le_bytes();
    u64::from_le_bytes([b0, b1, b2, b3, b4, b5, b6, b7])
}

/// Scrambles one word of input before it is XORed into the state. The word 0 gives 0, so an empty
/// tail has no effect.
fn mix(word: u64, first: u64, turn: u32, second: u64) -> u64 {
    let word = word.wrapping_mul(first).rotate_left(turn);
    word.wrapping_mul(second)
}

/// Reads at most eight bytes, little-endian, each sign-extended.
fn extended(bytes: &[u8]) -> u64 {
    let places = bytes.iter().zip((0_u32..).step_by(8));
    let signed = places.map(|(byte, place)| i64::from(byte.cast_signed()) << place);
    signed.fold(0, |word, part| word ^ part.cast_unsigned())
}

fn finish(mut half: u64) -> u64 {
    half ^= half >> 33;
    half = half.wrapping_mul(0xff51_afd7_ed55_8ccd);
    half ^= half >> 33;
    half = half.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    half ^ (half >> 33)
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use crate::values::ring::Token;

    /// Vectors of the tests of Scylla's Rust driver, and of Cassandra's Python and Ruby drivers.
    /// Those with bytes above 127 in the tail differ from Appleby's Murmur3.
    #[test]
    fn tokens_are_those_of_cassandra() {
        let ascending = |first: u8| (first..first + 16).collect::<Vec<u8>>();
        let vectors: Vec<(Vec<u8>, i64)> = vec![
            (b"test".into(), -6_017_608_668_500_074_083),
            (b"xd".into(), 4_507_812_186_440_344_727),
            (b"primary_key".into(), -1_632_642_444_691_073_360),
            ("kremówki".into(), 4_354_931_215_268_080_151),
            (b"123".into(), -7_468_325_962_851_647_638),
            (
                b"\x00\xff\x10\xfa\x99".repeat(10),
                5_837_342_703_291_459_765,
            ),
            (b"\xfe".repeat(8), -8_927_430_733_708_461_935),
            (b"\x10".repeat(8), 1_446_172_840_243_228_796),
            (b"9223372036854775807".into(), 7_162_290_910_810_015_547),
            (ascending(1), -5_563_837_382_979_743_776),
            (ascending(2), -1_513_403_162_740_402_161),
            (ascending(7), 8_228_893_370_679_682_632),
            (vec![0; 16], 5_457_549_051_747_178_710),
            (vec![0xff; 16], -2_824_192_546_314_762_522),
            (vec![0xfe; 16], -833_317_529_301_936_754),
            (vec![0xfe; 17], -1_672_437_813_826_982_685),
            (vec![0xfe; 4], 4_566_408_979_886_474_012),
            (vec![0; 4], -3_485_513_579_396_041_028),
            (b"\x00\x01\x7f\x7f".into(), 6_573_459_401_642_635_627),
            (b"\x00\xff\xff\xff".into(), 123_573_637_386_978_882),
            (b"\xff\x01\x02\x03".into(), -2_839_127_690_952_877_842),
            (b"\xe2\xe7".into(), -8_582_699_461_035_929_883),
            (
                b"\xe2\xe7\xe2\xe7\xe2\xe7\x01".into(),
                2_222_373_981_930_033_306,
            ),
            (Vec::new(), i64::MIN),
        ];
        for (key, token) in vectors {
            assert_eq!(Token::of(&key), Token(token), "{key:?}");
        }
    }
}
