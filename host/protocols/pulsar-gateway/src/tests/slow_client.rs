use std::time::Duration;

use weir_filter::OnFailure;
use weir_wire::pulsar::Command;
use weir_wire::pulsar::command::SubType;

use super::script::{BY_KEY, Connection, Script, batch, soon, subscribe};

const ENTRY_BYTES: usize = 512 << 10;

/// So many entries exceed the buffers of the sockets.
const ENTRIES: u64 = 32;

#[tokio::test]
async fn entries_count_as_held_until_the_output_has_room() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Exclusive)).await;
    let Connection { mut client, mut broker } = connection;
    // Random text does not compress.
    let mut state = 1_u32;
    let letters = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(b'0' + (state >> 26) as u8)
    });
    let entry = batch(&[&"yes".chars().chain(letters.take(ENTRY_BYTES)).collect::<String>()]);
    assert!(entry.len() > ENTRY_BYTES);
    let deliver = async {
        for number in 0..ENTRIES {
            broker.deliver(number, &entry).await;
        }
    };
    let read = async {
        while script.gateway.status().buffered_bytes == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for number in 0..ENTRIES {
            tokio::time::sleep(Duration::from_millis(5)).await;
            let buffered = script.gateway.status().buffered_bytes;
            assert!(buffered <= 3 * entry.len() as u64, "{buffered}");
            let (Command::Message(message), _) = client.entry().await else { panic!("expected a MESSAGE") };
            assert_eq!(message.message_id.entry_id, number);
        }
    };
    soon(async { tokio::join!(deliver, read) }).await;
    Connection { client, broker }.assert_quiet().await;
    assert_eq!(script.gateway.status().held_bytes, 0);
}
