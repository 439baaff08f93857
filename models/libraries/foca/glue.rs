//! Adapts `foca` to the checker. The library's state is private, so `digest` is not implemented,
//! and the checker treats each sequence of inputs to a node as a different state.

use foca::{Codec, Config, Foca, Header, Member, PostcardCodec};
use quorate_hosting::prelude::*;

use super::environment::{Address, FocaNode, Generator, Notes, Runtime, Submitted, address};
use super::{Leave, View};

pub struct Glue {
    pub config: Config,
    /// The nodes that every node knows at its start. The others join by contacting them.
    pub founders: NodeSet,
}

impl Library for Glue {
    type Instance = (FocaNode, Notes);
    type Call = Leave;
    type Message = Vec<u8>;
    type Timer = Submitted;
    type Durable = ();
    type View = View;

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible<Self::Instance> {
        let config = self.config.clone();
        let mut foca = Foca::new(address(io.id()), config, Generator(io.id()), PostcardCodec);
        let mut notes = Notes::default();
        let founders = self.founders.iter().map(|id| Member::alive(address(id)));
        foca.apply_many(founders, false, Runtime(io, &mut notes))?;
        Ok((foca, notes))
    }

    fn step(
        &self,
        instance: &mut Self::Instance,
        input: Input<Self>,
        io: &mut Io<Self>,
    ) -> Fallible {
        let (foca, notes) = instance;
        let result = match input {
            Input::Call(Leave) => foca.leave_cluster(Runtime(io, notes)),
            Input::Message(_, bytes) => foca.handle_data(&bytes, Runtime(io, notes)),
            Input::Timer(timer) => foca.handle_timer(timer.0, Runtime(io, notes)),
        };
        match result {
            // The library reports timers that fire out of order, and recovers by itself.
            Err(foca::Error::IncompleteProbeCycle) => Ok(()),
            result => Ok(result?),
        }
    }

    fn view(&self, (foca, notes): &Self::Instance) -> View {
        let mut view = notes.view.clone();
        view.members = foca.iter_membership_state().cloned().collect();
        view
    }

    fn describe(&self, bytes: &Vec<u8>) -> String {
        let header: Header<Address> = PostcardCodec.decode_header(&bytes[..]).expect("a header");
        format!("{:?}", header.message)
    }
}
