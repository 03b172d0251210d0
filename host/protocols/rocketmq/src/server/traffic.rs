//! Traffic statistics for RocketMQ's tools: sums over the last minute, hour and day, held in memory.
//!
//! Source: RocketMQ `BrokerStatsManager`, `StatsItem`, `BrokerStats`.

use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::header::{Header, ViewStats};

use super::errors::RequestError;
use super::peer::{Peer, Response};
use super::storage::now;

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// The length of each window and of its buckets, in milliseconds.
const WINDOWS: [(i64, i64); 3] = [(MINUTE, 10 * SECOND), (HOUR, 10 * MINUTE), (DAY, HOUR)];

/// Maximum number of series, of up to 2 KiB each. Further topics and groups count only towards the broker's
/// totals, until older series have been idle for a day.
const MAX_SERIES: usize = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// Messages were stored. The key is the topic.
    Put,
    /// Messages were pulled. The key is `topic@group`.
    Get,
    /// A consumer sent messages back. The key is `topic@group`.
    SendBack,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sums {
    requests: u64,
    messages: u64,
    bytes: u64,
}

impl Sums {
    fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            messages: self.messages + other.messages,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// For each window, the non-empty buckets with their start times, oldest first.
#[derive(Default)]
struct Series([VecDeque<(i64, Sums)>; 3]);

impl Series {
    fn add(&mut self, now: i64, sums: Sums) {
        for (buckets, (length, step)) in self.0.iter_mut().zip(WINDOWS) {
            let begin = now - now % step;
            match buckets.back_mut() {
                Some((last, bucket)) if *last >= begin => *bucket = bucket.plus(sums),
                _ => buckets.push_back((begin, sums)),
            }
            while buckets.pop_front_if(|(first, _)| *first < begin - length).is_some() {}
        }
    }

    /// Returns the sums of a window and the seconds that it covers: whole buckets, but nothing before
    /// `started`.
    fn window(&self, window: usize, started: i64, now: i64) -> (Sums, f64) {
        let (length, step) = WINDOWS[window];
        let begin = now - now % step - length;
        let buckets = self.0[window].iter().filter(|(at, _)| *at >= begin);
        let sums = buckets.fold(Sums::default(), |sums, (_, bucket)| sums.plus(*bucket));
        (sums, (now - begin.max(started)).max(SECOND) as f64 / SECOND as f64)
    }
}

/// The traffic of the whole broker in one direction.
#[derive(Default)]
struct Total {
    series: Series,
    sums: Sums,
    /// The UTC day of the last update, counted from the Unix epoch.
    day: i64,
    /// The message count at the start of yesterday and at the start of today.
    day_start_counts: [u64; 2],
}

impl Total {
    fn advance_day(&mut self, now: i64) {
        let (day, messages) = (now / DAY, self.sums.messages);
        match day - self.day {
            ..=0 => return,
            1 => self.day_start_counts = [self.day_start_counts[1], messages],
            _ => self.day_start_counts = [messages; 2],
        }
        self.day = day;
    }
}

/// The traffic statistics of the broker, its topics and its groups.
pub(super) struct Traffic {
    /// The start time of the broker, in milliseconds since the Unix epoch.
    started: i64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    series: HashMap<(Event, String), Series>,
    /// When idle series were last dropped.
    swept: i64,
    put: Total,
    get: Total,
}

impl Traffic {
    pub(super) fn new(started: i64) -> Self {
        Self { started, state: Mutex::default() }
    }

    /// Counts one request with this many messages and bytes.
    pub(super) fn count(&self, event: Event, key: String, messages: usize, bytes: usize) {
        self.add(event, key, Sums { requests: 1, messages: messages as u64, bytes: bytes as u64 }, now());
    }

    fn add(&self, event: Event, key: String, sums: Sums, now: i64) {
        let state = &mut *self.state.lock();
        let total = match event {
            Event::Put => Some(&mut state.put),
            Event::Get => Some(&mut state.get),
            Event::SendBack => None,
        };
        if let Some(total) = total {
            total.advance_day(now);
            total.sums = total.sums.plus(sums);
            total.series.add(now, sums);
        }
        if now - state.swept >= HOUR {
            state.series.retain(|_, series| series.window(2, self.started, now).0.requests > 0);
            state.swept = now;
        }
        let key = (event, key);
        if state.series.len() < MAX_SERIES || state.series.contains_key(&key) {
            state.series.entry(key).or_default().add(now, sums);
        }
    }

    pub(super) fn forget(&self, group: &str) {
        let suffix = format!("@{group}");
        self.state.lock().series.retain(|(_, key), _| !key.ends_with(&suffix));
    }

    /// Returns the messages per second that a group has pulled from a topic over the last minute.
    pub(super) fn get_rate(&self, topic: &str, group: &str) -> f64 {
        let state = self.state.lock();
        let series = state.series.get(&(Event::Get, format!("{topic}@{group}")));
        series.map_or(0.0, |series| self.minute_rate(series, now()))
    }

    fn minute_rate(&self, series: &Series, now: i64) -> f64 {
        let (sums, seconds) = series.window(0, self.started, now);
        sums.messages as f64 / seconds
    }

    /// Returns a statistic by its RocketMQ name, or `None` if the name is unknown or the key has had no
    /// traffic.
    fn view(&self, name: &str, key: &str, cluster: &str, now: i64) -> Option<Value> {
        let state = self.state.lock();
        let series_for = |event| state.series.get(&(event, key.to_owned()));
        let (subject, unit) = name.rsplit_once('_')?;
        let series = match subject {
            "TOPIC_PUT" => series_for(Event::Put)?,
            "GROUP_GET" => series_for(Event::Get)?,
            "SNDBCK_PUT" => series_for(Event::SendBack)?,
            "BROKER_PUT" if key == cluster => &state.put.series,
            "BROKER_GET" if key == cluster => &state.get.series,
            _ => return None,
        };
        let item = |window| {
            let (sums, seconds) = series.window(window, self.started, now);
            let sum = match unit {
                "NUMS" => sums.messages,
                "SIZE" => sums.bytes,
                _ => return None,
            };
            Some(
                json!({ "sum": sum, "tps": sum as f64 / seconds, "avgpt": sum as f64 / sums.requests.max(1) as f64 }),
            )
        };
        Some(json!({ "statsMinute": item(0)?, "statsHour": item(1)?, "statsDay": item(2)? }))
    }

    /// Returns the entries of the broker's runtime information that describe traffic.
    fn runtime_entries(&self, now: i64) -> Vec<(String, String)> {
        let state = &mut *self.state.lock();
        let mut entries = vec![
            ("bootTimestamp".to_owned(), self.started.to_string()),
            ("putMessageTimesTotal".to_owned(), state.put.sums.messages.to_string()),
            ("putMessageSizeTotal".to_owned(), state.put.sums.bytes.to_string()),
        ];
        // 4.x spells one of the names with a single r.
        let get_rates = ["getTransferredTps", "getTransferedTps", "getFoundTps", "getTotalTps"];
        for (total, name, rates) in
            [(&mut state.put, "Put", &["putTps"][..]), (&mut state.get, "Get", &get_rates)]
        {
            total.advance_day(now);
            let [yesterday, today] = total.day_start_counts;
            let counts =
                [("YesterdayMorning", yesterday), ("TodayMorning", today), ("TodayNow", total.sums.messages)];
            entries.extend(counts.map(|(when, count)| (format!("msg{name}Total{when}"), count.to_string())));
            let rate = self.minute_rate(&total.series, now);
            entries.extend(rates.iter().map(|name| ((*name).to_owned(), format!("{rate:.2}"))));
        }
        entries
    }
}

impl Peer {
    /// Returns one statistic (request 315).
    pub(super) fn traffic_stats(&self, frame: &Frame) -> Result<Response, RequestError> {
        let ViewStats { stats_name: name, stats_key: key } = ViewStats::read(&frame.fields)?;
        match self.service.traffic.view(&name, &key, &self.service.options.cluster, now()) {
            Some(stats) => Ok(Response::json(&stats)),
            None => Err(RequestError::invalid(format!("The stats <{name}> <{key}> not exist"))),
        }
    }

    /// Returns the broker's runtime information (request 28). weir has no request queues, so their metrics
    /// are 0.
    pub(super) fn runtime_info(&self) -> Response {
        let mut table = json!({ "brokerVersionDesc": concat!("weir ", env!("CARGO_PKG_VERSION")), "brokerActive": "true" });
        for queue in ["sendThreadPoolQueue", "pullThreadPoolQueue", "ackThreadPoolQueue"] {
            table[format!("{queue}Size")] = "0".into();
            table[format!("{queue}HeadWaitTimeMills")] = "0".into();
        }
        table["pageCacheLockTimeMills"] = "0".into();
        for (name, value) in self.service.traffic.runtime_entries(now()) {
            table[name] = value.into();
        }
        Response::json(&json!({ "table": table }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_expires_from_each_window() {
        let start = 20_000 * DAY;
        let traffic = Traffic::new(start);
        for at in [0, 5 * SECOND] {
            traffic.add(Event::Put, "T".into(), Sums { requests: 1, messages: 10, bytes: 500 }, start + at);
        }
        let view = |name, key, after| traffic.view(name, key, "cluster", start + after);
        let minute = view("TOPIC_PUT_SIZE", "T", 20 * SECOND).unwrap()["statsMinute"].clone();
        assert_eq!(minute, json!({ "sum": 1000, "tps": 50.0, "avgpt": 500.0 }));
        for (after, sums, day_start_counts) in [
            (MINUTE, [20, 20, 20], ["0", "0"]),
            (2 * MINUTE, [0, 20, 20], ["0", "0"]),
            (2 * HOUR, [0, 0, 20], ["0", "0"]),
            (DAY + HOUR, [0, 0, 0], ["0", "20"]),
            (2 * DAY, [0, 0, 0], ["20", "20"]),
        ] {
            let stats = view("BROKER_PUT_NUMS", "cluster", after).unwrap();
            assert_eq!(
                ["statsMinute", "statsHour", "statsDay"].map(|of| stats[of]["sum"].as_u64().unwrap()),
                sums
            );
            let entries: HashMap<_, _> = traffic.runtime_entries(start + after).into_iter().collect();
            assert_eq!(
                ["Yesterday", "Today"].map(|day| &entries[&format!("msgPutTotal{day}Morning")]),
                day_start_counts
            );
        }
        for (name, key) in
            [("TOPIC_PUT_NUMS", "U"), ("TOPIC_PUT_TIME", "T"), ("BROKER_PUT_NUMS", "T"), ("", "")]
        {
            assert_eq!(view(name, key, 0), None, "{name} {key}");
        }
    }
}
