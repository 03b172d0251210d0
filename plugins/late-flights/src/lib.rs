//! Sample filter that delivers only flights delayed by more than a configured number of minutes.

use weir_plugin_api::{Config, Error, Fields, Message, MessageFilter, Verdict, export};

/// Selects late flights by their `delay` property.
#[derive(Config)]
struct LateFlights {
    /// The delay threshold, in minutes. Flights with a longer delay are delivered.
    #[config(default = 60)]
    minutes: i64,
}

impl MessageFilter for LateFlights {
    type Config = Self;
    const CLASS: &'static str = "demo.LateFlights";
    const READS: Fields = Fields::property("delay");

    fn new(config: Self) -> Result<Self, Error> {
        Ok(config)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        // A reject is permanent. After an error, weir keeps the message.
        let Some(delay) = message.property_as::<i64>("delay") else {
            return Err(Error::new("the property delay is missing or is not an integer"));
        };
        Ok(Verdict::accept_if(delay > self.minutes))
    }
}

export!(LateFlights);
