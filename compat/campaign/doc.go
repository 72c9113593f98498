// Command campaign runs long, seeded fault-injection tests against real server processes:
//
//	make campaign KIND=kill N=200 SEED=1
//
// Each kind of campaign is a package under internal, whose documentation lists its checks. The ledger, LEDGER.md, records
// the last run of each kind. A violation stops the run and leaves the data directory and server log in campaign/out. An
// unexpected server exit is always a violation.
//
// Each round seeds its random generator with the seed and the round number, so choices are repeatable although timing
// is not. The kill, groups and fuzz campaigns resume after an interruption.
//
// To test a campaign itself, PEER=kafka runs kill, groups, streams or connect against Apache Kafka. Such runs skip
// `felix log verify` and add no ledger row.
package main
