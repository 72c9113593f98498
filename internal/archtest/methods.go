package archtest

import (
	"fmt"
	"go/ast"
	"go/types"
	"strings"
)

// methodLimit is the number of methods from which a type is taken to have too many responsibilities.
const methodLimit = 60

// largeTypes maps the types that are exempt from methodLimit to their own maximum. Split a type rather than adding it
// here or raising its maximum.
var largeTypes = map[string]int{
	// Each is one state machine under one lock. Its parts would share that lock and most of the fields.
	"log.Log": 177, "replica.shard": 122,
	// These carry one request or invocation, and have a method for each API, page or command.
	"kafkaproto.call": 100, "admin/api.call": 84, "admin/console.request": 98, "cmd/felixctl/internal/admincmd.app": 122,
	// Its pipeline, authentication and throttling all act on one connection's state.
	"kafkaproto.conn": 82,
	// An immutable value with a lookup for each kind of resource.
	"metadata.Image": 80,
	// The public API, with a method for each operation.
	"client.Client": 74,
}

// methodCounts returns a violation for each type that has methodLimit methods in non-test code beyond its exemption, and
// for each exemption that is no longer needed.
func methodCounts(sources []source, exempt map[string]int) (out []string) {
	counts := map[string]int{}
	for _, s := range sources {
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil && !s.isTest() {
				name, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*"), "[")
				counts[s.pkg+"."+name]++
			}
		}
	}
	for name, n := range counts {
		if n >= methodLimit && n > exempt[name] {
			out = append(out, fmt.Sprintf("%s has %d methods; move a responsibility to another type", name, n))
		}
	}
	for name := range exempt {
		if counts[name] < methodLimit {
			out = append(out, fmt.Sprintf("%s has only %d methods; remove it from largeTypes", name, counts[name]))
		}
	}
	return out
}
