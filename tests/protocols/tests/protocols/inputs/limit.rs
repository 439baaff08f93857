//! The limits in the settings of a protocol, and the test of whether a step has reached one.

use std::fmt::Debug;

use super::kinds::Kinds;

/// A limit in settings of the type `S`.
pub(super) struct Limit<S> {
    /// The name of its field, or the way to that field.
    pub(super) name: &'static str,
    /// Makes the limit more generous.
    pub(super) raise: fn(&mut S),
}

/// The limits in these fields of a type of settings, each of which is a number.
macro_rules! limits {
    ($settings:ty: $($first:ident $(.$rest:ident)*),+ $(,)?) => {
        vec![$(Limit::<$settings> {
            name: concat!(stringify!($first) $(, ".", stringify!($rest))*),
            raise: |settings| {
                settings.$first$(.$rest)* = settings.$first$(.$rest)*.saturating_add(100);
            },
        }),+]
    };
}
pub(super) use limits;

impl<S: Clone + Debug> Limit<S> {
    fn kind(&self) -> String {
        format!("limit {}", self.name.rsplit('.').next().unwrap())
    }

    /// A kind for each of the `limits`, and for each further field of the `settings` whose name
    /// ends in `_max`. So a new limit cannot be forgotten.
    pub(super) fn kinds(limits: &[Self], settings: &S) -> Kinds {
        // Settings have no encoding, so only their `Debug` text lists their fields.
        let text = format!("{settings:?}");
        let fields = text
            .split(' ')
            .filter_map(|word| word.strip_suffix("_max:"));
        let named = fields.map(|field| format!("limit {field}_max"));
        named.chain(limits.iter().map(Self::kind)).collect()
    }

    /// Removes each limit from `missing` that, once it is raised, changes the result of `step`.
    pub(super) fn remove_reached<R: PartialEq>(
        limits: &[Self],
        missing: &mut Kinds,
        settings: &S,
        step: impl Fn(&S) -> R,
    ) {
        let mut real = None;
        for limit in limits {
            let kind = limit.kind();
            if missing.contains(&kind) {
                let mut generous = settings.clone();
                (limit.raise)(&mut generous);
                if step(&generous) != *real.get_or_insert_with(|| step(settings)) {
                    missing.remove(&kind);
                }
            }
        }
    }
}
