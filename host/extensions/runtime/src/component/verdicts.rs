//! Decoding of a component's response to a batch: one byte per message, then a delay for each rescheduled
//! message.

use weir_types::{CallFailure, CallFailureKind, Delay, Verdict};

/// Decodes the response for `n` messages and appends their verdicts. On error, `verdicts` is unchanged.
///
/// # Errors
/// Returns [`CallFailureKind::InvalidResponse`] for a wrong length or an unknown verdict code.
pub(super) fn read(response: &[u8], n: usize, verdicts: &mut Vec<Verdict>) -> Result<(), CallFailure> {
    let Some((codes, delays)) = response.split_at_checked(n) else {
        return invalid_response(&format!("{} verdicts for {n} messages", response.len()));
    };
    // Fold over all codes without an early exit, so that the loop is vectorized.
    let max_code = codes.iter().fold(0, |max_code, code| *code.max(&max_code));
    if max_code > 3 {
        let unknown = codes.iter().find(|code| **code > 3);
        return invalid_response(&format!("the unknown verdict {unknown:?}; expected 0 to 3"));
    }
    if max_code <= 1 && delays.is_empty() {
        // Nearly all responses contain only accepts and rejects, and this path has no branch to mispredict.
        let accept_or_reject = |code: &u8| if code & 1 == 0 { Verdict::Accept } else { Verdict::Reject };
        verdicts.extend(codes.iter().map(accept_or_reject));
        return Ok(());
    }
    let rescheduled = codes.iter().map(|code| usize::from(*code == 2)).sum::<usize>();
    let (delays, rest) = delays.as_chunks::<4>();
    if delays.len() != rescheduled || !rest.is_empty() {
        return invalid_response(&format!(
            "{} bytes of delays for {rescheduled} rescheduled messages; expected 4 bytes each",
            response.len() - n
        ));
    }
    let mut delays = delays.iter();
    verdicts.extend(codes.iter().map(|code| match code {
        0 => Verdict::Accept,
        1 => Verdict::Reject,
        2 => {
            let millis = delays.next().map_or(0, |delay| u32::from_le_bytes(*delay));
            Verdict::Reschedule(Delay::from_millis(millis))
        }
        _ => Verdict::Failed,
    }));
    Ok(())
}

fn invalid_response(detail: &str) -> Result<(), CallFailure> {
    Err(CallFailure::new(CallFailureKind::InvalidResponse, format!("the filter returned {detail}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_every_verdict() {
        let mut verdicts = vec![Verdict::Failed];
        let response = [0, 1, 2, 3, 2, 0xdc, 5, 0, 0, 0xff, 0xff, 0xff, 0xff];
        read(&response, 5, &mut verdicts).unwrap();
        let reschedule = |millis| Verdict::Reschedule(Delay::from_millis(millis));
        assert_eq!(
            verdicts[1..],
            [Verdict::Accept, Verdict::Reject, reschedule(1500), Verdict::Failed, reschedule(u32::MAX)]
        );
        read(&[], 0, &mut verdicts).unwrap();
        assert_eq!(verdicts.len(), 6);
    }

    #[track_caller]
    fn assert_rejected(response: &[u8], n: usize, expected: &str) {
        let mut verdicts = vec![Verdict::Accept];
        let failure = read(response, n, &mut verdicts).unwrap_err();
        assert_eq!((failure.kind, &verdicts[..]), (CallFailureKind::InvalidResponse, &[Verdict::Accept][..]));
        assert!(failure.reason.contains(expected), "{}", failure.reason);
    }

    #[test]
    fn rejects_malformed_responses() {
        assert_rejected(&[0], 2, "1 verdicts for 2 messages");
        assert_rejected(&[0, 4], 2, "verdict Some(4)");
        assert_rejected(&[0, 0, 0], 2, "1 bytes of delays for 0 rescheduled messages");
        assert_rejected(&[2, 0, 1, 0, 0], 2, "3 bytes of delays for 1 rescheduled messages");
        assert_rejected(&[2, 0], 2, "0 bytes of delays");
    }
}
