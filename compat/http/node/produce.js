// Usage: node produce.js URL API_VERSION. Prints the response or the error of each request as a line of JSON.
const KafkaRest = require("kafka-rest");

KafkaRest.prototype.SUPPORTED_VERSIONS = [1, 2]; // the client is older than version 2, which changed only consumers
const kafka = new KafkaRest({ url: process.argv[2], version: Number(process.argv[3]) });
const produce = (target, ...messages) =>
  new Promise((done) => target.produce(...messages, (error, response) => done(console.log(JSON.stringify(error ?? response)))));

(async () => {
  await produce(kafka.topic("rest"), { key: "a", value: "first" }, { key: "b", value: Buffer.from([0xff, 0]) });
  await produce(kafka.topic("rest").partition(2), "third");
  await produce(kafka.topic("rest").partition(3), "lost");
})();
