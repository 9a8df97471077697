//! Tests which client id the hellos carry. The rig's settings have the id 42.

use super::*;

/// Sends a greeting whose last eight bytes are `end`, and returns the hello.
fn hello_for(rig: &mut Rig, end: u64) -> String {
    rig.receive(&[&b"TICKET\x04\x05\x00\xffa nonce "[..], &end.to_be_bytes()].concat());
    rig.written().remove(0)
}

/// REQ-BYTES-COPIES
#[test]
fn only_the_first_greeting_changes_an_id_and_only_a_random_one() {
    for (is_random, end, id) in [
        (true, 0x0102_0304_0506_0708, 0x0102_0304_0506_0722_u64),
        (true, 0xf102_0304_0506_07ff, 0xf102_0304_0506_07d5),
        (false, 0x0102_0304_0506_0708, 42),
    ] {
        let mut rig = Rig::new(vec![host("a"), host("b")]);
        rig.core.settings.has_random_id = is_random;
        let first = hello_for(&mut rig, end);
        rig.redial();
        let second = hello_for(&mut rig, 99);
        assert_eq!(
            first,
            format!("hello version=5 client_id={id} connection=1")
        );
        assert_eq!(
            second,
            format!("hello version=5 client_id={id} connection=2")
        );
    }
}

/// REQ-BYTES-COPIES
#[test]
fn a_scout_sends_the_id_of_its_client() {
    let id = 0x0707_0707_0707_0707 ^ 42;
    let mut rig = Rig::new(vec![host("a"), host("b")]);
    rig.core.settings.has_random_id = true;
    (rig.slot, rig.client_id) = (Some(0), id);
    rig.welcome(1, b"a:5225");
    rig.pass(5_000 + 2_500);
    rig.slot = Some(1);
    rig.greet();
    let hello = format!("hello version=5 client_id={id} connection=2");
    assert_eq!(rig.scout_hellos, [hello]);
}

/// REQ-BYTES-COPIES
#[tokio::test]
async fn an_id_is_random_unless_the_caller_gave_it() {
    let builder = crate::Client::builder;
    for (builder, is_random) in [(builder(), true), (builder().client_id(0), false)] {
        let client = builder.connect_lazy().unwrap();
        let driver = &client.guard().driver;
        let has_random_id = driver.enter(|inner, _| inner.core.settings.has_random_id);
        assert_eq!(has_random_id, is_random);
    }
}
