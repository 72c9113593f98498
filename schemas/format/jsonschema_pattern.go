package format

import (
	"regexp"
	"regexp/syntax"
	"strings"

	patterns "github.com/felixlog/felix/internal/pattern"
)

// Package regexp matches in linear time, but a short expression can compile to a program of many megabytes. These
// weights estimate that memory, in the steps of a comparison or of EncodeLimited. A node is an element of the
// expression after its counted repetitions have been expanded.
const (
	// unicodeClassWidth is added to an expression's length for each class like \p{L}, which has hundreds of ranges.
	unicodeClassWidth = 1000
	// parseStepsPerByte applies to that length. The expression is parsed once to measure it and once to compile it.
	parseStepsPerByte = 2
	// caseFoldSteps is for each range outside ASCII if the case is ignored. The parser then visits every code point in it.
	caseFoldSteps = 10000
	// nodeSteps covers a node's instructions.
	nodeSteps = 3
	// groupsPerStep applies to each node, because matching may keep the position of every capturing group for it.
	groupsPerStep = 2
	// maxOnePassNodes is the size up to which regexp also builds a one-pass program, which may copy every character class
	// for every node. onePassBytesPerStep applies to the expression's length for each of those nodes.
	maxOnePassNodes     = 1000
	onePassBytesPerStep = 16
)

// The weights for matching a property's name in a comparison.
const (
	// patternLookupBytesPerStep applies to finding the compiled expression by its text.
	patternLookupBytesPerStep = 16
	// comparisonMatchesPerStep applies to the product of the nodes and the name's length, which limits a match's work.
	comparisonMatchesPerStep = 16
	// groupMatchBytes is added to the name's length for each capturing group, whose positions a match copies.
	groupMatchBytes = 8
)

// ignoresCase matches an expression that may set the flag i.
var ignoresCase = regexp.MustCompile(`\(\?[a-zA-Z]*i`)

// measurePattern spends the steps to compile an expression, and returns its number of nodes, which is at least 1. It
// parses the expression only if spend allows that.
func measurePattern(source string, spend func(steps int) bool) (nodes int) {
	width := len(source) + unicodeClassWidth*(strings.Count(source, `\p`)+strings.Count(source, `\P`))
	if ignoresCase.MatchString(source) {
		spend(caseFoldSteps * patterns.CountWideRanges(source))
	}
	if !spend(parseStepsPerByte * width) {
		return 1
	}
	tree, err := syntax.Parse(source, syntax.Perl)
	if err != nil {
		return 1 // compiling fails at the same point
	}
	nodes = patterns.CountNodes(tree)
	spend(nodes*(nodeSteps+tree.MaxCap()/groupsPerStep) + min(nodes, maxOnePassNodes)*width/onePassBytesPerStep)
	return nodes
}

type measuredPattern struct {
	re    *regexp.Regexp // nil if the expression is not supported
	nodes int
}

// matches reports whether name matches an expression. It returns false if the comparison runs out of steps. A
// comparison compiles each expression only once.
func (c *jsonComparison) matches(source, name string) bool {
	if !c.spend(len(source) / patternLookupBytesPerStep) {
		return false
	}
	p, ok := c.compiled[source]
	if !ok {
		p.nodes = measurePattern(source, c.spend)
		if !c.spend(0) {
			return false
		}
		p.re, _ = regexp.Compile(source)
		c.compiled[source] = p
	}
	if p.re == nil {
		return false
	}
	length := 1 + len(name) + groupMatchBytes*p.re.NumSubexp()
	return c.spend(p.nodes*length/comparisonMatchesPerStep) && p.re.MatchString(name)
}
