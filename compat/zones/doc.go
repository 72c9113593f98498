// Package zones tests Kafka consumers that fetch from the follower in their zone (KIP-392) while that follower fails.
// Each node runs in its own network namespace. Run the tests with -v to see how long each consumer stalls.
package zones
