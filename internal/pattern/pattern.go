package pattern

import (
	"regexp"
	"regexp/syntax"

	"github.com/felixlog/felix/internal/errcode"
)

const (
	maxBytes = 4 << 10
	// maxNodes limits an expression after its counted repetitions are expanded. Package regexp allows millions of nodes,
	// which take hundreds of megabytes to compile.
	maxNodes = 16 << 10
)

// Compile returns a function that reports whether a whole string matches the RE2 expression expr. Its errors have the
// kind InvalidRegularExpression.
func Compile(expr string) (match func(string) bool, _ error) {
	if len(expr) > maxBytes {
		return nil, errcode.Newf(errcode.InvalidRegularExpression, "the expression exceeds %d bytes", maxBytes)
	}
	if tree, err := syntax.Parse(expr, syntax.Perl); err == nil && countNodes(tree) > maxNodes {
		return nil, errcode.New(errcode.InvalidRegularExpression, "the expression has too many repetitions")
	}
	re, err := regexp.Compile(expr)
	if err != nil {
		return nil, errcode.Newf(errcode.InvalidRegularExpression, "%v", err)
	}
	re.Longest()
	return func(s string) bool {
		at := re.FindStringIndex(s)
		return at != nil && at[0] == 0 && at[1] == len(s)
	}, nil
}

// countNodes cannot overflow, because the parser limits the product of nested repetitions to 1,000.
func countNodes(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	for _, sub := range re.Sub {
		n += countNodes(sub)
	}
	return n * max(1, re.Min, re.Max)
}
