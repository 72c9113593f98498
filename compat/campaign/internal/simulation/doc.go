// Package simulation runs the deterministic replication simulation for many seeds, and checks that the tests detect
// known protocol errors.
//
// Each error is a mutant: a small substitution in one source file. It is applied with the go command's -overlay flag,
// so the server contains no faulty code paths.
package simulation
