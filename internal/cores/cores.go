package cores

import (
	"context"
	"hash/crc32"
)

// ForTest returns the cores of a node in the cluster of the named test. Nodes are numbered from 1.
//
// Eight cores give four connections per peer in a cluster of three. In a third of the tests, chosen by name, the third
// node has one core, so that the other nodes have both a peer with one connection and a peer with several.
func ForTest(test string, node int) int {
	if node == 3 && crc32.ChecksumIEEE([]byte(test))%3 == 0 {
		return 1
	}
	return 8
}

type key struct{}

// With returns a context that carries n. A node that starts with it uses n instead of GOMAXPROCS.
func With(ctx context.Context, n int) context.Context { return context.WithValue(ctx, key{}, n) }

// From returns the number that ctx carries, or 0.
func From(ctx context.Context) int {
	n, _ := ctx.Value(key{}).(int)
	return n
}
