// Package neighbours runs TestNoisyNeighbourHurtsOnlyItself of package exhaustion, so that its result is recorded in
// the ledger. Each resource whose test fails is a violation.
package neighbours
