//! The front, as the supervisor sees it: what it handed over, what it says, and whether it lives.

use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::{
    event::{PollFd, PollFlags},
    process::{PidfdFlags, pidfd_open},
};
use tenure_command::{
    error::{Exit, Failure, Outcome},
    process::number_of,
};

use crate::{
    backstop::Ward,
    children::Inheritance,
    front,
    link::{Link, Message, Receipt},
    slate::Slate,
    tree,
};

/// The process that the user started.
pub(super) struct Front {
    pub(super) pid: u32,
    link: Link,
    is_alive: bool,
    /// Becomes readable at the end of the front, where the kernel may say so.
    pidfd: Option<OwnedFd>,
}

impl Front {
    /// Takes what the front has sent along: its surroundings for the command, the memory that both
    /// share, and the way to the backstop.
    pub(super) fn greet() -> Outcome<(Self, Inheritance, Slate, Ward)> {
        let link = Link::from_stdin()
            .map_err(|error| Failure::lacking("cannot reach the front", error))?;
        let parent = front::parent();
        // Some container engines forbid it. Then the end of the link alone tells of the front's.
        let pidfd = parent.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        let (
            Some(parent),
            Receipt::Message(Message::Hello { terminal, blocked }, Some(stdin)),
            Receipt::Message(Message::Slate, Some(slate)),
        ) = (parent.filter(|_| front::parent().is_some()), link.hear(), link.hear())
        else {
            return Err(Failure::new(
                Exit::Tool,
                "the process that was started is gone",
                "this helper process works for it, and found that it has exited",
                "start it again",
            ));
        };
        let ward = Ward::new(match link.hear() {
            Receipt::Message(Message::Backstop, pipe) => pipe,
            _ => None,
        });
        let pid = number_of(parent);
        // The front leads its group only if a shell with job control has started it.
        let front_group = tree::group_of(pid).unwrap_or(pid);
        let given = Inheritance { stdin, terminal, front: pid, front_group, blocked };
        Ok((Self { pid, link, is_alive: true, pidfd }, given, Slate::from_file(slate), ward))
    }

    /// What becomes readable when the front speaks or ends.
    pub(super) fn sources(&self) -> impl Iterator<Item = PollFd<'_>> {
        let link = self.is_alive.then(|| PollFd::new(&self.link, PollFlags::IN));
        link.into_iter().chain(self.pidfd.as_ref().map(|pidfd| PollFd::new(pidfd, PollFlags::IN)))
    }

    /// The next message. The end of the front is heard once.
    pub(super) fn hear(&mut self) -> Receipt {
        match self.link.hear() {
            Receipt::Closed => {
                self.pidfd = None;
                if std::mem::take(&mut self.is_alive) { Receipt::Closed } else { Receipt::Nothing }
            }
            heard => heard,
        }
    }

    /// A front that is gone needs no message.
    pub(super) fn say(&self, message: &Message) {
        self.hand(message, None);
    }

    /// Sends a message with an open file; says whether it left.
    pub(super) fn hand(&self, message: &Message, file: Option<BorrowedFd<'_>>) -> bool {
        self.link.say(message, file).is_ok()
    }

    /// Has the front tell the service manager.
    pub(super) fn notify(&self, text: &str) {
        self.say(&Message::Notify(text.to_owned()));
    }
}
