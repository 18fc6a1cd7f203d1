//! A teacher's course, the limits of an exercise, and the grading of links.

use synod_lab::{Course, Lab};
use synod_lab_protocols::SYSTEMS;

const EXERCISE: &str = "exercise depose\nsystem raft\nsettings nodes=3 prevote=off
    goal n2 leader\nforbid crash\nfire n1 election; settle\n> Let n2 lead.\n";

fn lab() -> Lab {
    Lab::with_course(
        SYSTEMS.to_vec(),
        Course::parse(EXERCISE, SYSTEMS).expect("the commands are valid"),
    )
}

#[test]
fn a_mistake_in_a_course_is_reported_with_its_line() {
    let raft = "scenario a\nsystem raft\n";
    for (text, line, reason) in [
        ("# comment\n\ncrash n1".into(), 3, "begin with `scenario NAME`"),
        ("scenario a\n> Text.".into(), 1, "needs a line `system NAME`, with one of raft, "),
        ("scenario a b\nsystem raft".into(), 1, "must be one word"),
        ("scenario normal\nsystem raft\n> Text.".into(), 1, "exists already"),
        ("exercise lose-a-write\nsystem zab\ngoal n1 up\n> Text.".into(), 1, "exists already"),
        (format!("{raft}> Text.\n{raft}> Text."), 4, "exists already"),
        (format!("{raft}titel A\nrule own_term_commit\n> Text."), 3, "`titel A` is no header line"),
        (format!("{raft}crash n1"), 1, "no line of text"),
        (format!("{raft}> Text.\ncrash n9"), 1, "`crash n9` in line 4: there is no n9"),
        (format!("{raft}> Text.\nstep 3; back"), 1, "cannot use `back`"),
        (format!("{raft}settings node=3\n> Text."), 1, "no setting \"node\""),
        (format!("{raft}breaks Safety\n> Text."), 1, "it has: Election Safety; "),
        (format!("{raft}breaks Election Safety\n> Text."), 1, "must break Election Safety"),
        (format!("{raft}rule luck\nbreaks Log Matching\n> Text."), 1, "raft has the rules"),
        (format!("{raft}rule own_term_commit\n> Text."), 1, "needs a line `breaks NAME`"),
        (format!("{raft}without > Text."), 1, "need a line `rule NAME`"),
        ("exercise a\nsystem raft\n> Text.".into(), 1, "`goal CONDITION`"),
        ("exercise a\nsystem raft\ngoal n1 up\n> Text.".into(), 1, "solved before"),
        (format!("{EXERCISE}forbid explode"), 1, "`forbid` takes drop, "),
        (format!("{EXERCISE}answer step"), 1, "does not solve it"),
        (format!("{EXERCISE}answer crash n1"), 1, "does not allow `crash`"),
    ] {
        let error =
            Course::parse(&text, SYSTEMS).and_then(|it| it.check(SYSTEMS)).expect_err(&text);
        assert!(error.line == line && error.message.contains(reason), "{text}: {error}");
    }
}

#[test]
fn students_see_neither_answers_nor_comments() {
    let text = format!("\u{feff}# secret\r\n{EXERCISE}answer fire n2 election; settle n2 n3\r\n");
    let course = Course::parse(&text, SYSTEMS).unwrap();
    course.check(SYSTEMS).unwrap();
    Course::parse(course.handout(), SYSTEMS).unwrap().check(SYSTEMS).unwrap();

    let mut lab = Lab::with_course(SYSTEMS.to_vec(), course.clone());
    let answers = ["systems", "open raft exercise=depose"].map(|it| lab.answer(it).to_string());
    for shown in answers.iter().map(String::as_str).chain([course.handout()]) {
        assert!(shown.contains("depose") && !shown.contains("secret") && !shown.contains("n2 n3"));
    }
}

#[test]
fn an_exercise_cannot_be_solved_by_changing_its_terms() {
    let solution = "fire n2 election; settle";
    for (link, problem) in [
        (format!("open raft exercise=depose nodes=2; {solution}"), "has fixed settings"),
        (format!("open raft exercise=depose; crash n1; {solution}"), "does not allow `crash`"),
        ("open raft exercise=depose; given n2 epoch=9 log=9".into(), "does not allow `given`"),
        (format!("open raft exercise=depose; open raft; {solution}"), "opens no exercise"),
        (format!("open raft exercise=depose; {solution}; goto 0"), "`n2 leader` holds"),
        (format!("open zab exercise=depose; {solution}"), "there is no exercise"),
    ] {
        let grades = lab().grade(&link);
        assert!(grades[0].problem.as_ref().is_some_and(|it| it.contains(problem)), "{grades:?}");
    }

    let course = Course::parse(&EXERCISE.replace("forbid crash", "forbid fire"), SYSTEMS).unwrap();
    assert_eq!(course.unchecked().collect::<Vec<_>>(), ["depose"]);
    let timeout =
        Lab::with_course(SYSTEMS.to_vec(), course).execute("open raft exercise=depose; timeout");
    assert!(timeout.unwrap_err().message.contains("does not allow `fire`"));

    // The preparation stays, however far the student goes back.
    lab()
        .execute("open raft exercise=depose; goto 0; previous; back 99; leave; expect n1 leader")
        .unwrap();
}

#[test]
fn links_are_found_in_any_text() {
    let fragment = "#open+raft+exercise=depose;+fire+n2+election;+deliver+n2-%3E*;+settle";
    let text = format!(
        "Ada\nMy answer is [this](https://school.example/lab/{fragment}).\n\
         <a href=\"http://127.0.0.1:7600/{fragment}\">\n  open raft exercise=depose; fire n2 election; settle
         我的答案：http://lab.example/{fragment}。谢谢\n**http://lab.example/{fragment}**
         https://mail.example/?url=lab%23open%2Braft%2Bexercise%3Ddepose%3B%2Bfire%2Bn2%2Belection%3B%2Bsettle&id=1"
    );
    let grades = lab().grade(&text);
    assert_eq!(grades.len(), 6);
    assert!(grades.iter().all(|grade| grade.problem.is_none()), "{grades:?}");
}
