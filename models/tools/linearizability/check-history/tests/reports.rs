//! The size of reports on long histories.

use serde_json::Value;

use crate::command::{Finished, expect, log, run};

#[test]
fn the_page_of_a_long_history_has_the_neighbourhood_of_its_finding() {
    let operation = |at: usize| match at {
        100 => "0 write [:x 1]",
        200 => "0 write [:x 2]",
        29_000 => "0 read [:x nil]>[:x 1]",
        _ => "0 read [:y nil]>[:y nil]",
    };
    let history: String = (0..30_000).map(|at| log(operation(at))).collect();
    let Finished { status, folder, .. } = run(history, "--html page.html");
    assert_eq!(status, 1);
    let page = std::fs::read_to_string(folder.path().join("page.html")).unwrap();
    let (_, data) = page.split_once(r#"type="application/json">"#).unwrap();
    let data: Value = serde_json::from_str(data.split_once("</script>").unwrap().0).unwrap();
    let rows = data["operations"].as_array().unwrap();
    assert_eq!(rows.len(), 20_000);
    assert!(data["omissions"].to_string().contains("20000 of 30000"));
    let place = |index: &Value| &rows[usize::try_from(index.as_u64().unwrap()).unwrap()][6];
    let finding = &data["findings"][0];
    assert_eq!(
        place(&finding["operations"][0]["index"]),
        "lines 401 and 402"
    );
    assert_eq!(
        place(&finding["operations"][1]["index"]),
        "lines 58001 and 58002"
    );
    assert_eq!(place(&finding["order"][0]), "lines 201 and 202");
    assert!(rows.iter().all(|row| row[6] != "lines 30001 and 30002"));
}

#[test]
fn a_long_read_is_reduced_to_the_element_that_matters() {
    let adds: String = (0..50).map(|at| log(&format!("0 add {at}"))).collect();
    let elements: Vec<_> = (0..50)
        .filter(|at| *at != 25)
        .map(|at| at.to_string())
        .collect();
    let history = adds + &log(&format!("1 read nil>[{}]", elements.join(" ")));
    expect(&history, "", 1, "read -> 49 elements\n      lacks 25");
}
