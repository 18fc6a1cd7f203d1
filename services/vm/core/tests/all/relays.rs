//! The guest's streams while its relay is absent.

use synod_vm_core::{
    Buffer, Dialect, Errno, Function, Inbound, Need, Order, Outbound, Setup, Step, StreamId, Time,
    WINDOW_BYTES, World,
};

/// Has the world consume one entry with these inputs, and returns the outputs since the last call.
fn consume(world: &mut World, inputs: Vec<Inbound>) -> Vec<Outbound> {
    let mut buffer = Buffer::default();
    buffer.order(Order::GoLive);
    buffer.order(Order::Deliver(inputs));
    buffer.serve(world, Need::Now, Time::default(), |_| ()).unwrap();
    buffer.take().unwrap().outputs
}

#[test]
fn the_progress_of_an_entry_includes_the_outputs_that_its_inputs_cause() {
    let mut world = World::new(&Setup { listeners: 1, ..Setup::default() });
    let id = StreamId::FIRST_CONNECTION;
    let outputs = consume(&mut world, vec![Inbound::Connected(id, 0), Inbound::HangUp]);
    assert_eq!(outputs, [Outbound::Close(id)]);
}

#[test]
fn output_beyond_the_window_waits_unless_the_guest_is_unattended() {
    for is_unattended in [false, true] {
        let mut world = World::new(&Setup::default());
        consume(&mut world, vec![Inbound::Unattended(is_unattended)]);
        // One vector at address 0 names a whole window at address 16.
        let mut memory = vec![0; 16 + WINDOW_BYTES as usize];
        memory[..8].copy_from_slice(&(16 | u64::from(WINDOW_BYTES) << 32).to_le_bytes());
        let mut write =
            || world.call(Dialect::Preview1, Function::FdWrite, &[1, 0, 1, 8], &mut memory);
        assert_eq!(write(), Step::Return(Errno::Success));
        assert_eq!(write() == Step::Return(Errno::Success), is_unattended);
        assert_eq!(world.take_outputs().count(), 1);
    }
}

/// The results of three reads from a connection that has two bytes, followed by `inputs`.
fn reads_after(inputs: Vec<Inbound>) -> [(Step, u8); 3] {
    let mut world = World::new(&Setup { listeners: 1, ..Setup::default() });
    let id = StreamId::FIRST_CONNECTION;
    consume(
        &mut world,
        [vec![Inbound::Connected(id, 0), Inbound::Data(id, "ab".into())], inputs].concat(),
    );
    // The vector at address 0 names 16 bytes at address 16.
    let mut memory = [0; 32];
    (memory[0], memory[4]) = (16, 16);
    world.call(Dialect::Preview1, Function::SockAccept, &[3, 0, 8], &mut memory);
    [(); 3].map(|()| {
        memory[8] = 0;
        (world.call(Dialect::Preview1, Function::FdRead, &[4, 0, 1, 8], &mut memory), memory[8])
    })
}

#[test]
fn a_broken_connection_gives_its_data_and_then_one_error() {
    let id = StreamId::FIRST_CONNECTION;
    let [data, error, end] = [(Errno::Success, 2), (Errno::Connreset, 0), (Errno::Success, 0)]
        .map(|(errno, size)| (Step::Return(errno), size));
    for cause in [Inbound::Reset(id), Inbound::RelayLost, Inbound::Restarted] {
        assert_eq!(reads_after(vec![cause.clone()]), [data.clone(), error.clone(), end.clone()]);
        assert_eq!(reads_after(vec![Inbound::End(id), cause])[1], end, "the client had finished");
    }
    // The logs of earlier releases have these inputs alone, and must replay as they ran.
    for cause in [Inbound::HangUp, Inbound::Attached(synod_engine::NodeId(9))] {
        assert_eq!(reads_after(vec![cause])[1], end);
    }
}
