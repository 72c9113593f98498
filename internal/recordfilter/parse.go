package recordfilter

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

// The limits of a filter.
const (
	maxBytes       = 2048
	maxComparisons = 32
	maxPathLength  = 16 // each name may scan the whole record
)

const (
	rootKey    = "key"
	rootValue  = "value"
	rootHeader = "header"
	rootID     = "id"
	rootError  = "error" // only of a job
	opContains = "contains"
)

// idHeader is broker.RecordIDHeader.
const idHeader = "felix-id"

const (
	namePattern   = `[\pL\pN_$@-]+`
	stringPattern = `"(?:[^"\\]|\\.)*"`
)

var (
	plainName = regexp.MustCompile(`^` + namePattern + `$`)

	nameToken     = regexp.MustCompile(`^` + namePattern)
	bracketToken  = regexp.MustCompile(`^\[(?:[0-9]{1,9}|` + stringPattern + `)\]`)
	operatorToken = regexp.MustCompile(`^(?:[<>!=]=|[<>=]|(?i:contains)\b)`)
	literalToken  = regexp.MustCompile(`^(?:` + stringPattern + `|'[^']*'|-?[0-9][0-9.eE+-]*|(?:true|false|null)\b)`)
)

// SyntaxError describes a malformed filter or field.
type SyntaxError struct {
	Position int    // in characters, from 1
	Before   string // the text before that position
	Problem  string
}

// Error implements error.
func (e *SyntaxError) Error() string {
	const context = 20
	before := []rune(strings.TrimSpace(e.Before))
	if len(before) == 0 {
		return fmt.Sprintf("at position %d: %s", e.Position, e.Problem)
	}
	return fmt.Sprintf("at position %d, after %#q: %s", e.Position,
		string(before[max(0, len(before)-context):]), e.Problem)
}

// Parse parses a filter. It returns nil for an empty text. Errors have the type *SyntaxError.
func Parse(text string) (*Filter, error) { return parse(text, false) }

// ParseForJobs is like Parse, but also accepts the field error.
func ParseForJobs(text string) (*Filter, error) { return parse(text, true) }

func parse(text string, forJobs bool) (*Filter, error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	p := newParser(text)
	p.forJobs = forJobs
	p.filter.root = p.disjunction()
	p.expectEnd("expected and, or, or the end of the filter")
	if p.err != nil {
		return nil, p.err
	}
	return &p.filter, nil
}

// ParseField parses a field, such as value.after.city. Errors have the type *SyntaxError.
func ParseField(text string) (Field, error) {
	p := newParser(text)
	f := p.field()
	p.expectEnd("expected the end of the field")
	return f, p.err
}

// Member returns the text of the field with the given name inside the field parent.
func Member(parent, name string) string {
	if plainName.MatchString(name) {
		return parent + "." + name
	}
	quoted, _ := json.Marshal(name) // cannot fail for a string
	return parent + "[" + string(quoted) + "]"
}

// parser is a recursive descent parser. After the first error, it sees no further input.
type parser struct {
	text, rest string
	forJobs    bool
	filter     Filter
	err        error
}

func newParser(text string) *parser {
	p := &parser{text: text, rest: text}
	if len(text) > maxBytes {
		p.rest = text[maxBytes:]
		p.fail(fmt.Sprintf("the limit is %d bytes", maxBytes))
	}
	return p
}

func (p *parser) fail(problem string) {
	if p.err == nil {
		before := p.text[:len(p.text)-len(p.rest)]
		p.err = &SyntaxError{Position: utf8.RuneCountInString(before) + 1, Before: before, Problem: problem}
	}
	p.rest = ""
}

func (p *parser) skipSpace() { p.rest = strings.TrimLeft(p.rest, " \t\r\n") }

// take consumes and returns a token, or returns "".
func (p *parser) take(token *regexp.Regexp) string {
	text := token.FindString(p.rest)
	p.rest = p.rest[len(text):]
	return text
}

// accept consumes a keyword or a parenthesis if it is next.
func (p *parser) accept(word string) bool {
	p.skipSpace()
	next := nameToken.FindString(p.rest)
	if next == "" {
		next = p.rest[:min(len(p.rest), 1)]
	}
	if !strings.EqualFold(next, word) {
		return false
	}
	p.rest = p.rest[len(next):]
	return true
}

func (p *parser) expectEnd(problem string) {
	if p.skipSpace(); p.rest != "" {
		p.fail(problem)
	}
}

func (p *parser) disjunction() condition {
	left := p.conjunction()
	if !p.accept("or") {
		return left
	}
	right := p.disjunction()
	return func(results uint64) bool { return left(results) || right(results) }
}

func (p *parser) conjunction() condition {
	left := p.term()
	if !p.accept("and") {
		return left
	}
	right := p.conjunction()
	return func(results uint64) bool { return left(results) && right(results) }
}

func (p *parser) term() condition {
	switch {
	case p.accept("not"):
		inner := p.term()
		return func(results uint64) bool { return !inner(results) }
	case p.accept("("):
		inner := p.disjunction()
		if !p.accept(")") {
			p.fail("expected and, or, or a closing parenthesis")
		}
		return inner
	}
	index := len(p.filter.comparisons)
	if index == maxComparisons {
		p.fail(fmt.Sprintf("the limit is %d comparisons", maxComparisons))
	}
	p.filter.comparisons = append(p.filter.comparisons, p.comparison())
	return func(results uint64) bool { return results&(1<<index) != 0 }
}

func (p *parser) comparison() (c comparison) {
	c.field = p.field()
	p.skipSpace()
	if c.operator = strings.ToLower(p.take(operatorToken)); c.operator == "" {
		p.fail("expected one of =, !=, <, <=, >, >= and contains")
	} else if c.operator == "==" {
		c.operator = "="
	}
	p.skipSpace()
	switch text := literalToken.FindString(p.rest); {
	case strings.HasPrefix(text, "'"):
		c.literal = textValue([]byte(text[1 : len(text)-1]))
	case !json.Valid([]byte(text)):
		p.fail(`expected a text in quotes, such as "Oslo", or a number, true, false or null`)
	case text == "null" && c.operator != "=" && c.operator != "!=":
		p.fail("null requires = or !=")
	default:
		c.literal = Value{gjson.Parse(text)}
	}
	p.take(literalToken)
	return c
}

func (p *parser) field() (f Field) {
	p.skipSpace()
	f.root = nameToken.FindString(p.rest)
	switch {
	case f.root == rootID:
		p.take(nameToken)
		return Field{root: rootHeader, path: []string{idHeader}}
	case f.root == rootError && p.forJobs:
		p.take(nameToken)
		return f
	case f.root == rootKey, f.root == rootValue, f.root == rootHeader:
	case p.forJobs:
		p.fail("expected id, error, or a field that starts with key, value or header, such as value.customer")
	default:
		p.fail("expected a field that starts with key, value or header, such as value.after.city")
	}
	p.take(nameToken)
	for strings.HasPrefix(p.rest, ".") || strings.HasPrefix(p.rest, "[") {
		if len(f.path) == maxPathLength {
			p.fail(fmt.Sprintf("the limit is %d levels", maxPathLength))
		}
		f.path = append(f.path, p.pathElement())
	}
	if f.root == rootHeader {
		if len(f.path) == 0 {
			p.fail("expected the name of a header, as in header.source")
		}
		f.path = []string{strings.Join(f.path, ".")} // such names often have dots
	}
	return f
}

func (p *parser) pathElement() string {
	if rest, isName := strings.CutPrefix(p.rest, "."); isName {
		p.rest = rest
		name := p.take(nameToken)
		if name == "" {
			p.fail(`expected a name; write an unusual one as ["name"]`)
		}
		return name
	}
	inner := strings.TrimSuffix(strings.TrimPrefix(bracketToken.FindString(p.rest), "["), "]")
	if !json.Valid([]byte(inner)) {
		p.fail(`expected an index, such as [0], or a name in quotes, such as ["first name"]`)
	}
	p.take(bracketToken)
	return Value{gjson.Parse(inner)}.Text()
}
