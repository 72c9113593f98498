// Package peertest connects peer transports through an in-memory network that tests can partition. It uses no ports,
// so a restarted node keeps its address, and it works inside a testing/synctest bubble.
package peertest
