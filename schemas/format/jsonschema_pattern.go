package format

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dlclark/regexp2/v2"

	patterns "github.com/felixlog/felix/internal/pattern"
)

// The limits of the backtracking engine, whose steps cannot be estimated.
const (
	// maxBacktrackingTime applies to one match, and to the sum of those for one value or comparison.
	maxBacktrackingTime = time.Second
	// maxBacktrackingSlots lets the stack of one match take 8 MiB.
	maxBacktrackingSlots = 1 << 20
	// maxBacktrackingBytes limits an expression, because the timeout does not apply to its compilation.
	maxBacktrackingBytes = 16 << 10
)

var errPatternTooSlow = errors.New("takes too long to match: simplify the pattern, or shorten the value")

// pattern is a regular expression of ECMA-262, as JSON Schema specifies. It compiles on first use, because a short
// expression can need megabytes.
//
// Package regexp matches in linear time, so it is used wherever it can express the pattern. A backtracking engine does
// the rest, such as lookaheads and backreferences. The text has no part in that choice, or else any writer could make
// an ordinary pattern take exponential time.
type pattern struct {
	source       string
	linear       func() *regexp.Regexp // nil if the package would reject or misread source
	backtracking func() (*regexp2.Regexp, error)
}

func newPattern(source string) *pattern {
	return &pattern{
		source: source,
		linear: sync.OnceValue(func() *regexp.Regexp {
			if strings.Contains(source, "[]") || strings.Contains(source, "[^]") {
				return nil // for package regexp, that bracket does not end the class
			}
			re, _ := regexp.Compile(linearSource(source))
			return re
		}),
		backtracking: sync.OnceValues(func() (*regexp2.Regexp, error) { return compileBacktracking(source) }),
	}
}

func compileBacktracking(source string) (re *regexp2.Regexp, err error) {
	if len(source) > maxBacktrackingBytes {
		return nil, fmt.Errorf("the limit is %d bytes", maxBacktrackingBytes)
	}
	// Many schemas have escapes like \_ or flags like (?i), which Java, Python and Go accept, and ECMA-262 does not.
	for _, dialect := range []regexp2.RegexOptions{regexp2.ECMAScript | regexp2.Unicode, regexp2.RE2} {
		re, err = regexp2.Compile(source, dialect, regexp2.OptionMaxNestingDepth(maxRecursion),
			regexp2.OptionMaxBacktrackingStackSize(maxBacktrackingSlots))
		if err == nil {
			re.MatchTimeout = maxBacktrackingTime
			return re, nil
		}
	}
	return nil, err
}

// The members of the classes that differ between ECMA-262 and package regexp. Each ends with a range, so that a hyphen
// after it stays a character.
const (
	ecmaSpaces    = "\t-\r \u00a0\u1680\u2028\u2029\u202f\u205f\u3000\ufeff\u2000-\u200a"
	ecmaNonSpaces = "\x00-\x08\x0e-\x1f!-\u009f\u00a1-\u167f\u1681-\u1fff\u200b-\u2027\u202a-\u202e\u2030-\u205e" +
		"\u2060-\u2fff\u3001-\ufefe\uff00-\U0010ffff"
	ecmaLineEnds = "\n\r\u2028-\u2029"
)

var (
	// patternElement matches an escape, a class or a dot. The closing bracket is optional, as in stringOrNonFinite.
	patternElement = regexp.MustCompile(`(?s)\\.|\[(?:\\.|[^\]\\])*\]?|\.`)
	// foreignSyntax matches flags, quoted text and POSIX classes, which ECMA-262 lacks.
	foreignSyntax = regexp.MustCompile(`(?:^|[^\\])(?:\\\\)*\(\?[imsU-]|\\Q|\[:\^?[a-z]+:\]`)
	// spacesInClass skips an escaped backslash, which starts no escape.
	spacesInClass = strings.NewReplacer(`\\`, `\\`, `\s`, ecmaSpaces, `\S`, ecmaNonSpaces)
)

// linearSource spells out \s, \S and the dot, so that package regexp reads them as ECMA-262 does. An expression that
// was written for another dialect keeps the package's meaning.
func linearSource(source string) string {
	if foreignSyntax.MatchString(source) {
		return source
	}
	return patternElement.ReplaceAllStringFunc(source, func(element string) string {
		switch element {
		case `.`:
			return "[^" + ecmaLineEnds + "]"
		case `\s`:
			return "[" + ecmaSpaces + "]"
		case `\S`:
			return "[^" + ecmaSpaces + "]"
		default:
			return spacesInClass.Replace(element)
		}
	})
}

// matchClock adds up the time of the backtracking engine.
type matchClock struct{ spent time.Duration }

// match reports whether text contains a match. It fails if that cannot be decided.
func (p *pattern) match(text string, clock *matchClock) (bool, error) {
	if re := p.linear(); re != nil {
		return re.MatchString(text), nil
	}
	start := time.Now()
	re, err := p.backtracking()
	if err != nil {
		clock.spent += time.Since(start)
		return false, fmt.Errorf("the schema's pattern %#.100q cannot be evaluated: %w", p.source, err)
	}
	engineTimer.mu.RLock()
	defer engineTimer.mu.RUnlock()
	engineTimer.used.Store(true)
	matched, err := re.MatchString(text)
	if clock.spent += time.Since(start); err != nil || clock.spent > maxBacktrackingTime {
		return false, fmt.Errorf("the schema's pattern %#.100q %w", p.source, errPatternTooSlow)
	}
	return matched, nil
}

// engineTimer guards the goroutine with which the backtracking engine notices timeouts. The process has only one.
var engineTimer struct {
	mu   sync.RWMutex // each match holds it for reading, because it would never time out without the goroutine
	used atomic.Bool
}

// StopPatternTimer waits for the end of the goroutine that times the patterns of JSON schemas. That otherwise ends
// about two seconds after the last match. A later match starts it again.
func StopPatternTimer() {
	if engineTimer.used.Swap(false) {
		engineTimer.mu.Lock()
		defer engineTimer.mu.Unlock()
		regexp2.StopTimeoutClock()
	}
}

// patternFailure is the panic with which a pattern ends a validation. The library's interface has no error, and either
// result could accept an invalid value, because a pattern may be negated.
type patternFailure struct{ err error }

// String implements jsonschema.Regexp.
func (p *pattern) String() string { return p.source }

// MatchString implements jsonschema.Regexp.
func (p *pattern) MatchString(text string) bool {
	matched, err := p.match(text, new(matchClock))
	if err != nil {
		panic(patternFailure{err})
	}
	return matched
}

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
	// backtrackingStepsPerByte applies to the length of an expression that package regexp cannot parse.
	backtrackingStepsPerByte = 4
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
	if !spend(len(source)) { // linearSource can make it thirty times as long
		return 1
	}
	source = linearSource(source)
	width := len(source) + unicodeClassWidth*(strings.Count(source, `\p`)+strings.Count(source, `\P`))
	if ignoresCase.MatchString(source) {
		spend(caseFoldSteps * patterns.CountWideRanges(source))
	}
	if !spend(parseStepsPerByte * width) {
		return 1
	}
	tree, err := syntax.Parse(source, syntax.Perl)
	if err != nil {
		spend(backtrackingStepsPerByte * len(source))
		return 1 // only the backtracking engine can compile it
	}
	nodes = patterns.CountNodes(tree)
	spend(nodes*(nodeSteps+tree.MaxCap()/groupsPerStep) + min(nodes, maxOnePassNodes)*width/onePassBytesPerStep)
	return nodes
}

type measuredPattern struct {
	*pattern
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
		p.pattern = newPattern(source)
		c.compiled[source] = p
	}
	length := 1 + len(name)
	if re := p.linear(); re != nil {
		length += groupMatchBytes * re.NumSubexp()
	}
	if !c.spend(p.nodes * length / comparisonMatchesPerStep) {
		return false
	}
	matched, err := p.match(name, &c.clock)
	if errors.Is(err, errPatternTooSlow) || c.clock.spent > maxBacktrackingTime {
		c.spend(maxSteps)
	}
	return matched // an invalid pattern matches nothing, so that its subject can still get a corrected version
}
