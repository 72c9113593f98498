package peer

import (
	"sync"

	"github.com/felixlog/felix/internal/ids"
)

// maxKnownNodes limits an addressBook, because an unauthenticated peer can claim any number of node IDs.
const maxKnownNodes = 4096

// addressBook finds nodes that have moved. A caller's address for a node can come from a configuration file, which is
// not updated when that node restarts elsewhere. It is safe for concurrent use.
type addressBook struct {
	mu    sync.Mutex
	nodes map[ids.NodeID]knownAddress
}

type knownAddress struct {
	advertised string // in the node's latest connection to this one
	replaces   string // an address that has failed, or ""
}

// learn records the address that an authenticated node advertises.
func (b *addressBook) learn(node ids.NodeID, addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nodes == nil || len(b.nodes) >= maxKnownNodes {
		b.nodes = map[ids.NodeID]knownAddress{}
	}
	// A new address replaces nothing until the given one fails, so a duplicate cannot displace a running node.
	if addr != "" && addr != b.nodes[node].advertised {
		b.nodes[node] = knownAddress{advertised: addr}
	}
}

// resolve returns the address to dial instead of given.
func (b *addressBook) resolve(node ids.NodeID, given string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if known := b.nodes[node]; known.replaces == given && given != "" {
		return known.advertised
	}
	return given
}

// CurrentAddr returns the address at which a node is dialed. That is given, unless the node is known to have moved.
func (t *Transport) CurrentAddr(node ids.NodeID, given string) string {
	return t.addresses.resolve(node, given)
}

// failed records that dialed, a result of resolve, did not lead to the node. The next attempt uses the other address.
func (b *addressBook) failed(node ids.NodeID, given, dialed string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	known, ok := b.nodes[node]
	if !ok || given == known.advertised {
		return
	}
	if known.replaces = given; dialed != given {
		known.replaces = ""
	}
	b.nodes[node] = known
}
