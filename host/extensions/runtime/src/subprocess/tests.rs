use weir_types::testing::wait_until;

use super::*;

/// Entry point for the child processes of this crate's tests. It is not a test itself.
#[test]
fn child() {
    crate::run_child_task();
}

/// Returns a command that runs this test binary as the child.
pub(crate) fn this_program() -> ChildCommand {
    ChildCommand::this_test("subprocess::tests::child")
}

/// Returns a command that runs a shell script as the child.
pub(crate) fn shell(script: &str) -> ChildCommand {
    ChildCommand { program: "/bin/sh".into(), args: vec!["-c".into(), script.into()] }
}

/// Returns a command that runs a shell script, which can invoke `command` as `"$0" "$@"`.
pub(crate) fn shell_wrapping(script: &str, command: &ChildCommand) -> ChildCommand {
    let program = std::env::current_exe().unwrap().to_str().unwrap().to_owned();
    let mut shell = shell(script);
    shell.args.push(program);
    shell.args.extend_from_slice(&command.args);
    shell
}

const LONG_TIMEOUT: Duration = Duration::from_secs(60);

fn run_script(script: &str, input: &[u8], timeout: Duration) -> FinishedChild {
    let request = ChildRequest {
        task: ChildTask::Winch,
        input,
        cache_path: None,
        timeout,
        starved_after: None,
        max_output: 100,
    };
    run(&shell(script), &request, &ChildCanceller::default()).unwrap()
}

#[test]
fn child_is_killed_on_timeout() {
    let finished = run_script("exec cat > /dev/null < /dev/zero", b"", Duration::from_millis(50));
    assert_eq!(finished.cause, ExitCause::TimedOut);
    assert_eq!(signal_of(finished.status).as_deref(), Some("signal 9 (SIGKILL)"));
}

#[test]
fn unread_input_and_large_output_do_not_block() {
    let large = vec![0; 1 << 20];
    assert_eq!(run_script("exit 7", &large, LONG_TIMEOUT).status.code(), Some(7));
    let talkative =
        run_script("head -c 1000000 /dev/zero >&2; head -c 1000000 /dev/zero; exit 7", &large, LONG_TIMEOUT);
    assert_eq!((talkative.status.code(), talkative.output.len()), (Some(7), 100));
}

#[test]
fn only_native_tasks_inherit_the_environment() {
    let path = |task| {
        let request = ChildRequest {
            task,
            input: b"",
            cache_path: None,
            timeout: LONG_TIMEOUT,
            starved_after: None,
            max_output: 1000,
        };
        let finished =
            run(&shell("echo ${HOME-none} $WEIR_CHILD"), &request, &ChildCanceller::default()).unwrap();
        String::from_utf8(finished.output).unwrap()
    };
    assert_eq!(path(ChildTask::Winch), "none winch\n");
    let home = std::env::var("HOME").unwrap_or("none".into());
    assert_eq!(path(ChildTask::Library), format!("{home} library\n"));
}

#[test]
fn cancel_kills_running_and_later_children() {
    let canceller = ChildCanceller::default();
    let request = ChildRequest {
        task: ChildTask::TierUp,
        input: b"",
        cache_path: None,
        timeout: LONG_TIMEOUT,
        starved_after: None,
        max_output: 0,
    };
    let start = Instant::now();
    std::thread::scope(|scope| {
        let running =
            scope.spawn(|| run(&shell("exec cat < /dev/zero"), &request, &canceller).unwrap().cause);
        while canceller.state.lock().1.is_none() {
            std::thread::yield_now();
        }
        canceller.cancel();
        assert_eq!(running.join().unwrap(), ExitCause::Cancelled);
    });
    assert_eq!(
        run(&shell("exec cat < /dev/zero"), &request, &canceller).unwrap().cause,
        ExitCause::Cancelled
    );
    assert!(start.elapsed() < LONG_TIMEOUT);
}

#[test]
fn child_is_killed_when_its_owner_is_dropped() {
    let canceller = ChildCanceller::default();
    canceller.set_owner(Weak::<()>::new());
    let request = ChildRequest {
        task: ChildTask::TierUp,
        input: b"",
        cache_path: None,
        timeout: LONG_TIMEOUT,
        starved_after: None,
        max_output: 0,
    };
    assert_eq!(
        run(&shell("exec cat < /dev/zero"), &request, &canceller).unwrap().cause,
        ExitCause::Cancelled
    );
}

/// Parses the pid that a script printed.
fn pid_of(finished: &FinishedChild) -> Pid {
    let stdout = String::from_utf8_lossy(&finished.output);
    Pid::from_raw(stdout.trim().parse().expect("the script prints a pid")).unwrap()
}

/// Returns whether a process is running. A zombie does not count.
fn is_running(pid: Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    stat.is_ok_and(|stat| !stat.contains(") Z ") && !stat.contains(") X "))
}

/// The descendant holds the child's output pipe open.
#[test]
fn descendants_are_killed_with_the_child() {
    let cases = [
        ("sleep 90 & echo $!; exit 7", LONG_TIMEOUT, ExitCause::Exited),
        ("sleep 90 & echo $!; wait", Duration::from_secs(3), ExitCause::TimedOut),
    ];
    for (script, timeout, cause) in cases {
        let start = Instant::now();
        let finished = run_script(script, b"", timeout);
        assert_eq!(finished.cause, cause);
        assert!(start.elapsed() < LONG_TIMEOUT, "{script}");
        let started = pid_of(&finished);
        wait_until("the descendant to exit", || !is_running(started));
    }
}

#[test]
fn descendant_outside_the_process_group_is_not_awaited() {
    let start = Instant::now();
    let finished = run_script("setsid sleep 90 & echo $!; exit 7", b"", LONG_TIMEOUT);
    assert!(start.elapsed() < LONG_TIMEOUT);
    assert_eq!(finished.status.code(), Some(7));
    kill_process(pid_of(&finished), Signal::KILL).unwrap();
}

/// The child shares one CPU with a busy loop that has seventy times its scheduling weight.
#[test]
fn child_waiting_for_a_cpu_is_starved_not_timed_out() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap();
    let pin = format!("taskset -c {}", allowed.trim().split([',', '-']).next().unwrap());
    let script = format!("{pin} cat /dev/zero > /dev/null & exec {pin} nice -n 19 cat /dev/zero > /dev/null");
    let (timeout, starved_after) = (Duration::from_millis(700), Some(Duration::from_millis(1500)));
    let request = ChildRequest {
        task: ChildTask::Winch,
        input: b"",
        cache_path: None,
        timeout,
        starved_after,
        max_output: 0,
    };
    assert_eq!(run(&shell(&script), &request, &ChildCanceller::default()).unwrap().cause, ExitCause::Starved);
}
