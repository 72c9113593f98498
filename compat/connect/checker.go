package connect

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
)

// line returns the text of a pipe's nth line, without the newline. The length varies with n.
func line(pipe string, n int64) string {
	return fmt.Sprintf("%s %d %s", pipe, n, strings.Repeat("-=", int(n%7)))
}

// lineChecker detects missing, duplicate and corrupt lines in a sink file.
type lineChecker struct {
	pipe           string
	next           int64 // number of the next new line expected
	duplicates     int64 // duplicate lines seen so far
	prevDuplicates int64 // value of duplicates at the previous check
	problems       []string
}

// maxProblems limits the problems reported by one check.
const maxProblems = 10

// add processes the next line of the sink file.
func (c *lineChecker) add(text string) {
	fields := strings.SplitN(text, " ", 3)
	n := int64(-1)
	if len(fields) == 3 {
		if parsed, err := strconv.ParseInt(fields[1], 10, 64); err == nil {
			n = parsed
		}
	}
	switch {
	case n < 0 || text != line(c.pipe, n):
		c.addProblem("line %q was never written", text)
	case n == c.next:
		c.next++
	case n < c.next:
		c.duplicates++
	default:
		c.addProblem("lines missing: got line %d after %d", n, c.next-1)
		c.next = n + 1
	}
}

func (c *lineChecker) addProblem(format string, args ...any) {
	if len(c.problems) < maxProblems {
		c.problems = append(c.problems, c.pipe+": "+fmt.Sprintf(format, args...))
	}
}

// addAll processes the complete lines in b and returns the number of bytes consumed.
func (c *lineChecker) addAll(b []byte) int {
	consumed := 0
	for {
		text, _, whole := bytes.Cut(b[consumed:], []byte{'\n'})
		if !whole {
			return consumed
		}
		c.add(string(text))
		consumed += len(text) + 1
	}
}

// check returns the problems found since the previous check. All written lines must have been delivered. If exact is
// set, new duplicates count as a problem.
func (c *lineChecker) check(written int64, exact bool) []string {
	if c.next != written {
		c.addProblem("sink has %d lines, want %d", c.next, written)
	}
	if exact && c.duplicates > c.prevDuplicates {
		c.addProblem("%d duplicate lines although delivery must be exact", c.duplicates-c.prevDuplicates)
	}
	c.prevDuplicates = c.duplicates
	problems := c.problems
	c.problems = nil
	return problems
}
