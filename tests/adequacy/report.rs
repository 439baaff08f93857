//! The report on a sample of mutants, for the people who read its survivors.

use crate::judges;
use crate::sample::Mutant;
use crate::subjects::{Kind, Subject};
use crate::trial::Fate;

/// The standing of a mutant after its trial.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Caught,
    /// Harmless, according to two readers.
    Confirmed,
    /// Harmless, according to one reader.
    Unconfirmed,
    Serious,
    /// A survivor that no reader has judged.
    Unread,
}

impl Standing {
    const ALL: [Self; 5] = [
        Self::Caught,
        Self::Confirmed,
        Self::Unconfirmed,
        Self::Serious,
        Self::Unread,
    ];

    fn of(mutant: &Mutant, fate: &Fate) -> Self {
        match mutant.record() {
            _ if fate.caught_by.is_some() => Self::Caught,
            Some(record) if record.kind == Kind::Serious => Self::Serious,
            Some(record) if record.confirmation.is_some() => Self::Confirmed,
            Some(_) => Self::Unconfirmed,
            None => Self::Unread,
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Caught => "caught",
            Self::Confirmed => "harmless",
            Self::Unconfirmed => "unconfirmed",
            Self::Serious => "SERIOUS",
            Self::Unread => "UNREAD",
        }
    }
}

/// The lines that are printed as soon as a mutant's trial ends.
pub fn progress(mutant: &Mutant, fate: &Fate) -> String {
    let word = Standing::of(mutant, fate).word();
    let mut text = format!("{word:<11} {:>5.1} s  {}", fate.seconds(), mutant.name());
    if let Some((judge, report)) = &fate.caught_by {
        text += &format!("\n{:21}{judge}: {report}", "");
        if mutant.record().is_some() {
            text += &format!("\n{:21}Delete its record as a survivor.", "");
        }
    }
    text
}

/// The place of a mutation, and its code before and after.
pub fn describe(mutant: &Mutant) -> String {
    let Mutant {
        mutation, source, ..
    } = mutant;
    let one_line = |code: &str| code.split_whitespace().collect::<Vec<_>>().join(" ");
    format!(
        "{}\n  at       src/protocols/{}:{}\n  original {}\n  mutated  {}",
        mutation.name,
        source.file,
        mutation.lines.start(),
        one_line(&source.text[mutation.range.clone()]),
        one_line(&mutation.mutated_code()),
    )
}

fn print_survivor(mutant: &Mutant, fate: &Fate) {
    let word = Standing::of(mutant, fate).word();
    println!("\n{word} in {}: {}", mutant.subject.name, describe(mutant));
    let efforts = judges::Kind::ALL.iter().zip(&fate.efforts);
    let efforts = efforts.map(|(kind, effort)| match effort.untried {
        0 => format!("{} {}", effort.tried, kind.plural()),
        untried => format!("{} {} ({untried} untried)", effort.tried, kind.plural()),
    });
    println!("  survived {}", efforts.collect::<Vec<_>>().join(", "));
    if fate.efforts.iter().all(|effort| effort.tried == 0) {
        println!("           The mutation makes no difference in any baseline that was run.");
    }
    if let Some(first) = fate.undecided.first() {
        let count = fate.undecided.len();
        println!("           {count} of them had no verdict, such as {first}");
    }
    if let Some(record) = mutant.record() {
        println!("  reason   {}", record.reason);
        if let Some(confirmation) = &record.confirmation {
            println!("  confirmed {confirmation}");
        }
    }
}

fn print_row(name: &str, standings: &[Standing]) {
    let count = |wanted| standings.iter().filter(|it| **it == wanted).count();
    let cells = Standing::ALL.map(|standing| format!("{:>13}", count(standing)));
    println!("{name:<12}{}", cells.concat());
}

/// Prints the survivors in the order of the sources, and a table. Returns true if every survivor is
/// recorded as harmless. With `skip_harmless`, those appear only in the table.
pub fn print(subjects: &[Subject], results: &[(Mutant, Fate)], skip_harmless: bool) -> bool {
    let mut survivors: Vec<&(Mutant, Fate)> = results.iter().collect();
    survivors.retain(|(_, fate)| fate.caught_by.is_none());
    survivors.retain(|(mutant, _)| !(skip_harmless && mutant.is_harmless()));
    survivors.sort_by_key(|(it, _)| (&it.subject.name, &it.source.file, it.mutation.range.start));
    for (mutant, fate) in &survivors {
        print_survivor(mutant, fate);
    }

    let titles = Standing::ALL.map(|it| format!("{:>13}", it.word().to_lowercase()));
    println!("\n{:<12}{}", "subject", titles.concat());
    let mut all = Vec::new();
    for subject in subjects {
        let own = results
            .iter()
            .filter(|it| it.0.subject.name == subject.name);
        let own: Vec<Standing> = own.map(|(it, fate)| Standing::of(it, fate)).collect();
        print_row(&subject.name, &own);
        all.extend(own);
    }
    print_row("all", &all);

    let seconds: f64 = results.iter().map(|(_, fate)| fate.seconds()).sum();
    println!("\nThe runs with a mutation took {seconds:.0} s of CPU time.");
    let cut_short = survivors.iter().filter(|it| it.1.untried() > 0).count();
    if cut_short > 0 {
        println!("{cut_short} survivors have untried judges: see --no-budget and --only.");
    }
    if all.contains(&Standing::Unread) {
        println!("Read each UNREAD survivor, and record it in tests/adequacy/subjects.");
    }
    if all.contains(&Standing::Serious) {
        println!("For each SERIOUS survivor, check the promise that it breaks.");
    }
    !all.contains(&Standing::Unread) && !all.contains(&Standing::Serious)
}
