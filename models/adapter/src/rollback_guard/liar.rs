//! A peer that tries to stop n0.

use quorate_checker::prefix::N0;
use quorate_checker::prelude::*;
use quorate_checker::variant::Variant;
use quorate_udp::rollback_guard::{Challenge, Greeting, SignedToken, Token};

use super::host::Host;

/// Claims to have stored no token, any that it was ever offered, or the successor of one, which it
/// cannot sign. It echoes any challenge that it has seen.
pub(crate) struct Liar;

impl Byzantine<Variant<Host>> for Liar {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, Greeting>>,
    ) -> Vec<(NodeId, Greeting)> {
        let mut claims = BTreeSet::from([SignedToken::default()]);
        let mut echoes = BTreeSet::new();
        for sent in seen {
            echoes.insert(sent.message.challenge);
            let Some(offer) = &sent.message.offer else {
                continue;
            };
            let token = Token {
                writes: offer.token.writes + 1,
                nonce: 0,
                ..offer.token
            };
            let signature = offer.signature.clone();
            claims.extend([offer.clone(), SignedToken { token, signature }]);
        }
        let mut forged = Vec::new();
        for yours in claims {
            for echo in &echoes {
                let greeting = Greeting {
                    challenge: Challenge { start: 1, round: 1 },
                    echo: Some(*echo),
                    yours: yours.clone(),
                    mine: Token::default(),
                    offer: None,
                    wants_reply: false,
                };
                forged.push((N0, greeting));
            }
        }
        forged
    }
}
