package pattern

import (
	"context"
	"io"
	"regexp"
	"regexp/syntax"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/errcode"
)

const (
	maxBytes = 4 << 10
	// maxNodes limits an expression after its counted repetitions are expanded. Package regexp allows millions of nodes,
	// which take hundreds of megabytes to compile.
	maxNodes = 16 << 10
	// maxCaptureSlots limits nodes times capturing groups, because matching may keep every group for every node.
	maxCaptureSlots = 256 << 10
	// maxWideRanges limits character ranges that end outside ASCII. The parser folds their case rune by rune, which
	// takes milliseconds for each.
	maxWideRanges = 8

	// Matching fails once it has exceeded both of these limits. A step is one node for one rune, which is the worst
	// case. Steps alone would reject a long list of alternatives, and time alone would reject any expression on an
	// overloaded node.
	maxMatchTime  = 500 * time.Millisecond
	maxMatchSteps = 32 << 20
	// checkSteps is the number of steps between two checks of the limits and the context.
	checkSteps = 64 << 10
)

var (
	wideRange  = regexp.MustCompile(`-(\\x\{|[^[:ascii:]])`)
	errTooSlow = errcode.New(errcode.InvalidRegularExpression, "the expression takes too long to match: simplify it")
)

// Filter returns the items whose whole name matches the RE2 expression expr. It reuses the storage of items. An error
// is the cause of ctx or has the kind InvalidRegularExpression.
func Filter[T any](ctx context.Context, expr string, items []T, name func(T) string) ([]T, error) {
	re, nodes, err := compile(expr)
	if err != nil {
		return nil, err
	}
	in := &input{ctx: ctx, nodes: nodes, deadline: time.Now().Add(maxMatchTime)}
	matching := items[:0]
	for _, item := range items {
		in.text.Reset(name(item))
		if re.MatchReader(in) {
			matching = append(matching, item)
		}
		if in.err != nil {
			return nil, in.err
		}
	}
	return matching, nil
}

// input ends early when matching must stop, which is the only way to interrupt package regexp.
type input struct {
	ctx      context.Context //nolint:containedctx // scoped to one call of Filter
	deadline time.Time
	text     strings.Reader
	err      error

	nodes, steps, nextCheck int
}

// ReadRune implements io.RuneReader.
func (in *input) ReadRune() (r rune, size int, _ error) {
	if in.steps += in.nodes; in.steps >= in.nextCheck && in.err == nil {
		in.nextCheck, in.err = in.steps+checkSteps, context.Cause(in.ctx)
		if in.steps > maxMatchSteps && time.Now().After(in.deadline) {
			in.err = errTooSlow
		}
	}
	if in.err != nil {
		return 0, 0, io.EOF
	}
	return in.text.ReadRune()
}

// compile returns expr anchored at both ends, and its size.
func compile(expr string) (_ *regexp.Regexp, nodes int, _ error) {
	invalid := func(format string, args ...any) (*regexp.Regexp, int, error) {
		return nil, 0, errcode.Newf(errcode.InvalidRegularExpression, format, args...)
	}
	if len(expr) > maxBytes {
		return invalid("the expression exceeds %d bytes", maxBytes)
	}
	if CountWideRanges(expr) > maxWideRanges {
		return invalid("the expression has more than %d character ranges outside ASCII", maxWideRanges)
	}
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return invalid("%v", err)
	}
	if nodes = CountNodes(tree); nodes > maxNodes || nodes*tree.MaxCap() > maxCaptureSlots {
		return invalid("the expression has too many repetitions or capturing groups")
	}
	re, err := regexp.Compile(`^(?:` + expr + `)$`)
	if err != nil { // expr ends within \Q, which quotes the rest
		re, err = regexp.Compile(`^(?:` + expr + `\E)$`)
	}
	if err != nil {
		return invalid("%v", err)
	}
	return re, nodes, nil
}

// CountWideRanges returns an upper bound of the character ranges in expr that end outside ASCII.
func CountWideRanges(expr string) int { return len(wideRange.FindAllStringIndex(expr, -1)) }

// CountNodes returns the size of re after its counted repetitions are expanded. It cannot overflow, because the parser
// limits the product of nested repetitions to 1,000.
func CountNodes(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	for _, sub := range re.Sub {
		n += CountNodes(sub)
	}
	return n * max(1, re.Min, re.Max)
}
