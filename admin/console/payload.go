package console

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/recordfilter"
)

// previewBytes is how much of a key or value a list shows.
const previewBytes = 2 << 10

// Views of a payload.
const (
	viewJSON = "json"
	viewText = "text"
	viewHex  = "hex"
)

// payload is a key or value, prepared for display. It does not refer to the original bytes.
type payload struct {
	View      string // viewJSON, viewText or viewHex
	Text      string
	Tokens    []jsonToken // Text, split for syntax highlighting; only for viewJSON
	Summary   string      // the start, on one line
	Size      int
	Null      bool
	Truncated bool
	// Exact is the text to copy, if the page's text differs from it. HTML drops carriage returns, zero bytes and the
	// first line break of a pre element.
	Exact string
	// Copyable is false if the text is only a part of the payload, or has replacement characters.
	Copyable bool
	Schema   schemaLabel
}

// schemaLabel describes the schema that a key or value names.
type schemaLabel struct {
	ID        string // empty if it names none
	Format    string // empty if the schema could not be loaded
	Message   string // the full name of a Protobuf message
	Error     string // why the payload is not decoded
	Decoded   bool
	Unwrapped bool // the payload is that of Kafka Connect's envelope
}

// newPayload formats the first limit bytes of b. If view is empty, or b is not the JSON that it asks for, the content
// decides the view.
func newPayload(b []byte, view string, limit int) payload {
	p := payload{View: view, Size: len(b), Null: b == nil, Truncated: len(b) > limit}
	head := cutText(b, limit)
	if view != viewText && view != viewHex {
		p.View = detectView(head, p.Truncated)
	}
	const summaryBytes = 160
	p.Copyable = !p.Truncated && (p.View == viewHex || utf8.Valid(b))
	if p.View == viewHex {
		head = b[:min(len(b), limit)]
		p.Text, p.Summary = hex.Dump(head), hex.EncodeToString(head[:min(len(head), summaryBytes/2)])
		return p
	}
	p.Text = strings.ToValidUTF8(string(head), "\uFFFD")
	p.Summary = strings.Join(strings.Fields(string(cutText([]byte(p.Text), summaryBytes))), " ")
	if p.View == viewJSON {
		var indented bytes.Buffer
		// Indentation grows quadratically with the nesting depth.
		if nestingDepth(head) <= maxIndentDepth && json.Indent(&indented, head, "", "  ") == nil {
			p.Text = indented.String()
		}
		p.Tokens = splitJSON(p.Text)
	}
	if p.Copyable && (p.Text != string(b) || strings.ContainsAny(p.Text, "\r\x00") || strings.HasPrefix(p.Text, "\n")) {
		p.Exact = string(b)
	}
	return p
}

// cutText returns at most limit bytes of b, without splitting a UTF-8 sequence.
func cutText(b []byte, limit int) []byte {
	if len(b) <= limit {
		return b
	}
	end := limit
	for end > max(0, limit-utf8.UTFMax) && !utf8.RuneStart(b[end]) {
		end--
	}
	return b[:end]
}

func detectView(b []byte, truncated bool) string {
	isControl := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	switch trimmed := bytes.TrimSpace(b); {
	case !utf8.Valid(b) || bytes.ContainsFunc(b, isControl):
		return viewHex
	case !truncated && len(trimmed) > 0 && (trimmed[0] == '{' || trimmed[0] == '[') && json.Valid(b):
		return viewJSON
	default:
		return viewText
	}
}

const maxIndentDepth = 24

// nestingDepth returns the deepest nesting of a JSON text.
func nestingDepth(b []byte) (deepest int) {
	depth := 0
	for _, t := range splitJSON(string(b)) {
		if t.Class != "" {
			continue
		}
		for _, c := range t.Text {
			switch c {
			case '{', '[':
				depth++
				deepest = max(deepest, depth)
			case '}', ']':
				depth--
			}
		}
	}
	return deepest
}

// jsonToken is a part of a JSON text. Class is key, string or literal, or empty for punctuation and white space.
type jsonToken struct {
	Class, Text string
	Field       string // for a key that can become a column
}

// maxFieldBytes limits the fields that can become columns. Each key repeats those of its parents.
const maxFieldBytes = 256

// nameFields sets the field of each key in the tokens of a JSON text, whose own field is root.
func nameFields(tokens []jsonToken, root string) {
	type container struct {
		field string // empty if it is too long
		index int    // of the current element; -1 in an object
	}
	var open []container
	current := root
	enter := func(child func(parent string) string) {
		if current = open[len(open)-1].field; current != "" {
			current = child(current)
		}
		if len(current) > maxFieldBytes {
			current = ""
		}
	}
	element := func(parent string) string { return fmt.Sprintf("%s[%d]", parent, open[len(open)-1].index) }
	for i, t := range tokens {
		var name string
		if t.Class == "key" && json.Unmarshal([]byte(t.Text), &name) == nil {
			enter(func(parent string) string { return recordfilter.Member(parent, name) })
			tokens[i].Field = current
		}
		for j := 0; t.Class == "" && j < len(t.Text); j++ {
			switch c := t.Text[j]; {
			case c == '{':
				open = append(open, container{current, -1})
			case c == '[':
				open = append(open, container{current, 0})
				enter(element)
			case c == '}' || c == ']':
				open = open[:len(open)-1]
			case c == ',' && open[len(open)-1].index >= 0:
				open[len(open)-1].index++
				enter(element)
			}
		}
	}
}

// splitJSON splits a valid JSON text into tokens.
func splitJSON(text string) (tokens []jsonToken) {
	const punctuation = "{}[],: \t\r\n"
	for text != "" {
		t := jsonToken{}
		end := len(text) - len(strings.TrimLeft(text, punctuation))
		switch {
		case end > 0:
		case text[0] == '"':
			for end = 1; text[end] != '"'; end++ {
				if text[end] == '\\' {
					end++
				}
			}
			if end++; strings.HasPrefix(text[end:], ":") {
				t.Class = "key"
			} else {
				t.Class = "string"
			}
		default:
			t.Class, end = "literal", strings.IndexAny(text, punctuation) // a bracket ends the text
		}
		t.Text, text = text[:end], text[end:]
		tokens = append(tokens, t)
	}
	return tokens
}
