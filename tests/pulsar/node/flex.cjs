// Prints the first message that pulsar-flex receives: node flex.cjs HOST:PORT TOPIC SUBSCRIPTION
const { Consumer } = require("pulsar-flex");

const [address, topic, subscription] = process.argv.slice(2);
const consumer = new Consumer({
  discoveryServers: [address],
  topic,
  subscription,
  subType: Consumer.SUB_TYPES.SHARED,
  consumerName: "flex",
  logLevel: 0,
});

function onMessage({ message }) {
  process.stdout.write(`received: ${message}\n`, () => process.exit(0));
}

consumer.subscribe().then(() => consumer.run({ onMessage }));
setTimeout(() => process.exit(1), 60_000);
