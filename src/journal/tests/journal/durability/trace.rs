//! Records a child process's system calls on files, with `ptrace`.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;
use std::process::Command;

use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::{Signal, raise};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    MakeDirectory,
    Create,
    Write { resizes: bool },
    WriteAt { resizes: bool },
    SetLength { grows: bool },
    Flush,
    Rename,
    Remove,
}

/// Stops the calling thread until [`run`] traces it, and with it the threads that it spawns.
pub(super) fn begin() {
    ptrace::traceme().expect("this test needs `ptrace`, and cannot run under a debugger");
    raise(Signal::SIGSTOP).unwrap();
}

/// Runs a child that calls [`begin`]. Returns the successful calls, each with its thread and path.
pub(super) fn run(command: &mut Command) -> Vec<(Pid, Call, PathBuf)> {
    let child = Pid::from_raw(command.spawn().unwrap().id().cast_signed());
    let options =
        Options::PTRACE_O_TRACESYSGOOD | Options::PTRACE_O_TRACECLONE | Options::PTRACE_O_EXITKILL;
    // Without `__WNOTHREAD`, this would also reap the children of other tests.
    let flags = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD;
    let mut entered = HashMap::new();
    let mut calls = Vec::new();
    loop {
        let status = waitpid(None, Some(flags)).unwrap();
        let thread = status.pid().unwrap();
        let mut signal = None;
        match status {
            WaitStatus::Exited(_, 0) if thread == child => return calls,
            WaitStatus::Exited(_, 0) => continue,
            WaitStatus::Stopped(_, Signal::SIGSTOP) => ptrace::setoptions(thread, options).unwrap(),
            WaitStatus::Stopped(_, other) => signal = Some(other),
            WaitStatus::PtraceEvent(..) => {}
            // A thread stops twice for each call: on entry, and on return.
            WaitStatus::PtraceSyscall(_) => {
                let (number, arguments, result) = registers(thread);
                let length = length(thread, arguments[0]);
                match entered.remove(&thread) {
                    None => _ = entered.insert(thread, (number, arguments, length)),
                    Some(entry) if result >= 0 => calls.extend(decode(thread, entry)),
                    Some(_) => {}
                }
            }
            WaitStatus::Exited(..) | WaitStatus::Signaled(..) => panic!("child failed: {status:?}"),
            WaitStatus::Continued(_) | WaitStatus::StillAlive => unreachable!(),
        }
        ptrace::syscall(thread, signal).unwrap();
    }
}

/// A call's number and arguments, which are valid on entry, and its result, valid on return.
fn registers(thread: Pid) -> (i64, [u64; 4], i64) {
    let all = ptrace::getregs(thread).unwrap();
    let (number, arguments, result) = cfg_select! {
        target_arch = "x86_64" => (all.orig_rax, [all.rdi, all.rsi, all.rdx, all.r10], all.rax),
        target_arch = "aarch64" => (all.regs[8], *all.regs.first_chunk().unwrap(), all.regs[0]),
    };
    (number.cast_signed(), arguments, result.cast_signed())
}

fn length(thread: Pid, descriptor: u64) -> Option<u64> {
    let metadata = fs::metadata(format!("/proc/{thread}/fd/{descriptor}"));
    Some(metadata.ok()?.len())
}

/// Decodes a call that has returned. `before` is the length of its file on entry.
fn decode(
    thread: Pid,
    (number, arguments, before): (i64, [u64; 4], Option<u64>),
) -> Option<(Pid, Call, PathBuf)> {
    let file = || fs::read_link(format!("/proc/{thread}/fd/{}", arguments[0])).unwrap();
    let path = |index: usize| {
        let mut memory = File::open(format!("/proc/{thread}/mem")).unwrap();
        memory.seek(SeekFrom::Start(arguments[index])).unwrap();
        let bytes = BufReader::new(memory).split(0).next().unwrap().unwrap();
        PathBuf::from(String::from_utf8(bytes).unwrap())
    };
    let after = length(thread, arguments[0]);
    let (resizes, grows) = (after != before, after > before);
    let (call, path) = match number {
        libc::SYS_write | libc::SYS_writev => (Call::Write { resizes }, file()),
        libc::SYS_pwrite64 | libc::SYS_pwritev => (Call::WriteAt { resizes }, file()),
        libc::SYS_ftruncate | libc::SYS_fallocate => (Call::SetLength { grows }, file()),
        libc::SYS_fsync | libc::SYS_fdatasync => (Call::Flush, file()),
        libc::SYS_openat if arguments[2] & libc::O_CREAT as u64 != 0 => (Call::Create, path(1)),
        libc::SYS_mkdirat => (Call::MakeDirectory, path(1)),
        libc::SYS_renameat | libc::SYS_renameat2 => (Call::Rename, path(3)),
        libc::SYS_unlinkat => (Call::Remove, path(1)),
        #[cfg(target_arch = "x86_64")]
        libc::SYS_mkdir => (Call::MakeDirectory, path(0)),
        #[cfg(target_arch = "x86_64")]
        libc::SYS_rename => (Call::Rename, path(1)),
        #[cfg(target_arch = "x86_64")]
        libc::SYS_unlink => (Call::Remove, path(0)),
        _ => return None,
    };
    Some((thread, call, path))
}
