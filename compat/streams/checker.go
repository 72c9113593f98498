package streams

import (
	"fmt"
	"maps"
	"slices"
)

// countChecker compares how often each word was written with the count that the application reported.
type countChecker struct {
	written    map[string]int64
	counted    map[string]int64
	duplicates map[string]int64 // counted minus written at the previous check
	recent     map[string]bool  // words written since the previous check
	updates    int64            // total count updates read
	firstJump  string           // describes the first update that did not add exactly one
}

func newCountChecker() *countChecker {
	return &countChecker{
		written: map[string]int64{}, counted: map[string]int64{}, duplicates: map[string]int64{},
		recent: map[string]bool{},
	}
}

// addWritten records words whose write was acknowledged.
func (c *countChecker) addWritten(words []string) {
	for _, w := range words {
		c.written[w]++
		c.recent[w] = true
	}
}

// setCount records the application's latest count for word.
func (c *countChecker) setCount(word string, n int64) {
	if n != c.counted[word]+1 && c.firstJump == "" {
		c.firstJump = fmt.Sprintf("%s: count %d follows %d", word, n, c.counted[word])
	}
	c.counted[word] = n
	c.updates++
}

// check returns a message for each incorrect count. All input must be committed. If exact is set, any overcount since
// the previous check is incorrect.
func (c *countChecker) check(exact bool) []string {
	var problems []string
	words := slices.Sorted(maps.Keys(c.counted))
	for w := range c.written {
		if _, ok := c.counted[w]; !ok {
			words = append(words, w)
		}
	}
	for _, w := range words {
		duplicates := c.counted[w] - c.written[w]
		switch {
		case duplicates < 0:
			problems = append(problems, fmt.Sprintf("%s: counted %d, written %d", w, c.counted[w], c.written[w]))
		case duplicates < c.duplicates[w]:
			problems = append(problems, fmt.Sprintf("%s: overcount dropped from %d to %d: counts were lost", w,
				c.duplicates[w], duplicates))
		case duplicates > c.duplicates[w] && exact:
			problems = append(problems, fmt.Sprintf("%s: counted %d, written %d, although the count must be exact", w,
				c.counted[w], c.written[w]))
		case duplicates > c.duplicates[w] && !c.recent[w]:
			problems = append(problems, fmt.Sprintf("%s: counted %d more times after its count was committed", w,
				duplicates-c.duplicates[w]))
		}
		c.duplicates[w] = duplicates
	}
	clear(c.recent)
	return problems
}

// checkExactlyOnce is like check, but also requires each update to appear once and in order.
func (c *countChecker) checkExactlyOnce() []string {
	problems := c.check(true)
	if c.firstJump != "" {
		problems = append(problems, c.firstJump)
	}
	return problems
}

// totals returns the number of words written and the total overcount.
func (c *countChecker) totals() (written, duplicates int64) {
	for _, n := range c.written {
		written += n
	}
	for _, n := range c.duplicates {
		duplicates += n
	}
	return written, duplicates
}
