//! Tests of the text parser: its results on EDN compared with `clojure-reader`, and values that
//! span chunks of the input.

use std::collections::BTreeSet;

use clojure_reader::edn::{self, Edn};
use clojure_reader::error::Code;
use fastrand::Rng;
use quorate_check_history::{List, Value, parse, parse_value};

const ATOMS: &str = r#"nil true false 0 7 -7 +7 007 9223372036854775807 -9223372036854775808
    0x1F -0X1f 2r101 36rZ 1.0 -2.5E-3 1e9 1/3 -1/3 :a :a/b :a-b? :é a a.b/c - + nile
    \a \( \newline "" "é😀" "a\"\\\n\t\r" "[;#_" "1""#;

fn random_edn(rng: &mut Rng, depth: usize) -> String {
    let kind = rng.usize(..if depth == 0 { 1 } else { 10 });
    let mut items = |factor: usize| -> String {
        let spaces = [" ", " ", ", ", "\t", "\r\n", " ; ] comment\n", " #_ [1] "];
        (0..factor * rng.usize(..4))
            .map(|_| random_edn(rng, depth - 1) + rng.choice(spaces).unwrap())
            .collect()
    };
    match kind {
        1 | 2 => format!("[{}]", items(1)),
        3 => format!("({})", items(1)),
        4 => format!("#{{{}}}", items(1)),
        5 | 6 => format!("{{{}}}", items(2)),
        7 => format!("#my/tag {}", random_edn(rng, depth - 1)),
        _ => {
            let atoms: Vec<&str> = ATOMS.split_whitespace().collect();
            rng.choice(atoms).unwrap().to_owned()
        }
    }
}

fn converted(edn: &Edn<'_>) -> Value {
    let other = |text: String| Value::Other(text.into());
    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not exhaustive")]
    match edn {
        Edn::Nil => Value::Nil,
        Edn::Bool(truth) => Value::Bool(*truth),
        Edn::Int(number) => Value::Integer(*number),
        Edn::Str(text) => (**text).into(),
        Edn::Vector(items) | Edn::List(items) => Value::List(items.iter().map(converted).collect()),
        Edn::Set(items) => Value::List(List::set(items.iter().map(converted).collect())),
        Edn::Map(map) => {
            let entry = |(key, value)| (converted(key), converted(value));
            Value::map(map.iter().map(entry).collect())
        }
        Edn::Double(number) => other(format!("{:?}", number.0)),
        Edn::Tagged(tag, value) => other(format!("#{tag} {}", converted(value))),
        atom => other(atom.to_string()),
    }
}

/// True if a set or a map in the value has both a list and a vector with the same items.
fn has_equal_keys(edn: &Edn<'_>) -> bool {
    let repeats = |keys: Vec<&Edn<'_>>| {
        let distinct: BTreeSet<Value> = keys.iter().map(|key| converted(key)).collect();
        distinct.len() < keys.len() || keys.into_iter().any(has_equal_keys)
    };
    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not exhaustive")]
    match edn {
        Edn::Vector(items) | Edn::List(items) => items.iter().any(has_equal_keys),
        Edn::Set(items) => repeats(items.iter().collect()),
        Edn::Map(map) => repeats(map.keys().collect()) || map.values().any(has_equal_keys),
        Edn::Tagged(_, value) => has_equal_keys(value),
        _ => false,
    }
}

/// Compares the two parsers on a text. Returns true if our parser accepts the text.
fn compare(text: &str) -> bool {
    // The last element keeps the list from being JSON, and the line break ends a comment.
    let list = format!("[{text}\n:end]");
    let ours = parse_value(&list);
    let has_long_number = || {
        text.split(|it: char| !it.is_ascii_digit())
            .any(|it| it.len() > 18)
    };
    match (&ours, edn::read(&list)) {
        (Ok(ours), Ok((theirs, rest))) => assert_eq!((ours, ""), (&converted(&theirs), rest)),
        (Err(_), Err(_)) => {}
        // `()` equals `[]` in Clojure and in the EDN specification, but not in `clojure-reader`.
        (Err(why), Ok((theirs, rest))) => assert!(
            !rest.is_empty() || why.to_string().contains("twice") && has_equal_keys(&theirs),
            "{text}: {why}"
        ),
        // `clojure-reader` lacks regular expressions and big integers, and is stricter about the
        // names of tags.
        (Ok(_), Err(error)) => assert!(
            error.code == Code::InvalidTag
                || error.code == Code::InvalidNumber && has_long_number(),
            "{text}: {error:?}"
        ),
    }
    ours.is_ok()
}

#[test]
fn random_and_damaged_edn_is_read_as_clojure_reader_does() {
    let mut accepted = 0;
    let mut refused = 0;
    for seed in crate::seeds(20_000) {
        let rng = &mut Rng::with_seed(seed);
        let mut text: Vec<char> = random_edn(rng, 3).chars().collect();
        for _ in 0..rng.usize(..3) {
            let at = rng.usize(..text.len());
            let damage = rng.choice("[](){}\"\\#;:_ 1.é".chars().collect::<Vec<_>>());
            text.splice(at..at + rng.usize(..2), damage);
        }
        let is_accepted = compare(&String::from_iter(text));
        accepted += usize::from(is_accepted);
        refused += usize::from(!is_accepted);
    }
    assert!(accepted > 5000 && refused > 5000, "{accepted} {refused}");
}

#[test]
fn the_forms_that_clojure_prints_beyond_that_library_are_read() {
    for (text, printed) in [
        (
            r#"["\b\f\u00e9\ud83d\ude00" :a]"#,
            r#"["\u{8}\u{c}é😀" :a]"#,
        ),
        ("[1N 18446744073709551616N]", "[1 18446744073709551616]"),
        (
            r#"[1.5M ##NaN #'a/b #"\d\""]"#,
            r#"[1.5M ##NaN #'a/b #"\d\""]"#,
        ),
        ("#{2 1}", "#{1 2}"),
        ("{:to 1 :from 0}", "{:from 0, :to 1}"),
        (r#"{"1": 5, "0": 5}"#, r#"{"0" 5, "1" 5}"#),
    ] {
        assert_eq!(parse_value(text).unwrap().to_string(), printed);
    }
    for text in [r#""\ud83d""#, r#""\u00e""#, "[1.5N]", "##Nope", "[1] 2"] {
        assert!(parse_value(text).is_err(), "{text}");
    }
}

#[test]
fn the_end_of_a_chunk_may_fall_on_any_byte() {
    for text in [
        r#"[#a.Op{:type :ok :f :put :value ["é\"😀" #{-1.5e3} #_ 1 \a] :process 10} ; }
            #_{} {:type :ok, :f :get, :value nil :process 1}]"#,
        r#"{ "type": "ok", "f": "put", "value": ["é\"\ud83d\ude00", -1.5e+3, null], "process": 10}
            {"type": "ok", "id": [-2.5e-1, true], "f": "get", "value": false, "process": 1}"#,
        "10 :ok :put \"é😀\"\n1 :ok :get 123",
        "{:type :ok :f :put :process 1}\n{:type :ok :f :get :value 1x}",
    ] {
        let whole = format!("{:?}", parse(format!("\n{text}").as_bytes()));
        assert_eq!(whole.starts_with("Err"), text.contains("1x"), "{whole}");
        for cut in 0..text.len() {
            let padded = format!(";{}\n{text}", "-".repeat((1 << 16) - cut - 2));
            assert_eq!(format!("{:?}", parse(padded.as_bytes())), whole, "{cut}");
        }
    }
}

#[test]
fn a_value_longer_than_any_chunk_is_read_and_bad_bytes_are_found_by_line() {
    let numbers: Vec<String> = (0..70_000).map(|number| number.to_string()).collect();
    let list = format!("[{}]", numbers.join(" "));
    let text = format!("{{:type :ok :f :read :value {list}}}\n\n");
    let history = parse(text.as_bytes()).unwrap();
    assert_eq!(history.records[0].to_string(), format!("read -> {list}"));
    let error = parse(&[text.as_bytes(), b"\xc3"].concat())
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("line 3: expected text in UTF-8"),
        "{error}"
    );
}
