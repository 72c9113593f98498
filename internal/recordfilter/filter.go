package recordfilter

import (
	"cmp"
	"context"
	"math"
	"math/big"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
)

// Filter is a parsed filter. It is safe for concurrent use. A nil Filter matches every record.
type Filter struct {
	root        condition
	comparisons []comparison
}

// condition combines the results of a filter's comparisons, of which each has one bit.
type condition func(results uint64) bool

type comparison struct {
	field    Field
	operator string
	literal  Value
}

// Match reports whether r satisfies f. It returns an error instead if Record.Get fails for one of the fields of f, or
// if ctx ends, because each comparison can scan a large record.
func (f *Filter) Match(ctx context.Context, r *Record) (bool, error) {
	if f == nil {
		return true, nil
	}
	var results uint64
	for i, c := range f.comparisons {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		v, err := r.Get(c.field)
		if err != nil {
			return false, err
		}
		if c.holds(v) {
			results |= 1 << i
		}
	}
	return f.root(results), nil
}

func (c *comparison) holds(v Value) bool {
	if c.operator == opContains {
		return !v.IsNull() && v.contains(c.literal.Text())
	}
	order, ok := compare(v, c.literal)
	switch c.operator {
	case "=":
		return ok && order == 0
	case "!=":
		return !ok || order != 0
	case "<":
		return ok && order < 0
	case "<=":
		return ok && order <= 0
	case ">":
		return ok && order > 0
	default:
		return ok && order >= 0
	}
}

// compare orders v and a literal. The literal decides whether they are numbers or texts, because headers and many
// decimals are numbers in the form of a string.
func compare(v, literal Value) (order int, ok bool) {
	switch {
	case v.IsNull() || literal.IsNull():
		return 0, v.IsNull() && literal.IsNull()
	case literal.result.Type != gjson.Number:
		return strings.Compare(v.Text(), literal.Text()), true
	}
	// Two large IDs can be the same float.
	if a, b := parseInteger(v.Text()), parseInteger(literal.Text()); a != nil && b != nil {
		return a.Cmp(b), true
	}
	number, err := strconv.ParseFloat(v.Text(), 64)
	return cmp.Compare(number, literal.result.Num), err == nil && !math.IsNaN(number)
}

// parseInteger returns nil unless text is an integer. It limits the length, because the time to parse is not linear.
func parseInteger(text string) *big.Int {
	const maxDigits = 80 // enough for 256 bits
	if len(text) > maxDigits {
		return nil
	}
	n, _ := new(big.Int).SetString(text, 10)
	return n
}
