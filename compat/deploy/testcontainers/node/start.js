// See ../doc.go.
const { once } = require("node:events");
const { KafkaContainer } = require("@testcontainers/kafka");

async function main() {
  const kafka = await new KafkaContainer(process.argv[2]).start();
  console.log(`started default ${kafka.getId()} ${kafka.getHost()}:${kafka.getMappedPort(9093)}`);
  await once(process.stdin, "data");
  await kafka.stop();
  process.exit();
}

main();
