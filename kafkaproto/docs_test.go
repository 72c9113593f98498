package kafkaproto

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

//go:generate go test -count=1 -run ^TestCompatibilityDocument$ . -rewrite

const (
	compatibilityDocument = "../docs/reference/kafka-compatibility.md"
	generatedBegin        = "<!-- generated from the dispatch table of kafkaproto by make generate: begin -->\n"
	generatedEnd          = "<!-- generated: end -->\n"
)

// apiTableMarkdown renders the supported APIs as a Markdown table.
func apiTableMarkdown() string {
	span := func(from, to int16) string {
		if from == to {
			return fmt.Sprint(from)
		}
		return fmt.Sprintf("%d-%d", from, to)
	}
	var b strings.Builder
	b.WriteString("| key | request | advertised | supported | before authentication |\n|---|---|---|---|---|\n")
	for _, a := range newAPITable(servedAPIs(true)...).sorted {
		open := "no"
		if a.preAuth {
			open = "yes"
		}
		fmt.Fprintf(&b, "| %d | %s | %s | %s | %s |\n",
			a.key, a.name, span(a.advertisedMin(), a.max), span(a.min, a.max), open)
	}
	return b.String()
}

// The API table in the compatibility document must match the code.
func TestCompatibilityDocument(t *testing.T) {
	testutil.GoldenSection(t, compatibilityDocument, generatedBegin, generatedEnd, apiTableMarkdown())
}
