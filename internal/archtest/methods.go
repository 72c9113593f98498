package archtest

import (
	"fmt"
	"go/ast"
	"go/types"
	"slices"
	"strings"
)

// methodLimit is the number of methods from which a type is taken to have too many responsibilities.
const methodLimit = 60

// largeTypes are exempt from methodLimit. Split a type rather than adding it here.
var largeTypes = []string{
	// Each is one state machine under one lock. Its parts would share that lock and most of the fields.
	"log.Log", "replica.shard",
	// These carry one request or invocation, and have a method for each API, page or command.
	"kafkaproto.call", "admin/api.call", "admin/console.request", "cmd/felixctl/internal/admincmd.app",
	// Its pipeline, authentication and throttling all act on one connection's state.
	"kafkaproto.conn",
	// An immutable value with a lookup for each kind of resource.
	"metadata.Image",
	// The public API, with a method for each operation.
	"client.Client",
}

// methodCounts returns a violation for each type that has methodLimit methods in non-test code and is not exempt, and
// for each exemption that is no longer needed.
func methodCounts(sources []source, exempt []string) (out []string) {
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
		if n >= methodLimit && !slices.Contains(exempt, name) {
			out = append(out, fmt.Sprintf("%s has %d methods; move a responsibility to another type", name, n))
		}
	}
	for _, name := range exempt {
		if counts[name] < methodLimit {
			out = append(out, fmt.Sprintf("%s has only %d methods; remove it from largeTypes", name, counts[name]))
		}
	}
	return out
}
