package format

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// union appends v with the branch that it names, or else with the branch that it fits.
func (e *avroEncoder) union(t *avroType, v any, depth int) error {
	if err := e.spend(len(t.branches) / namesPerSearchStep); err != nil {
		return err
	}
	if object := as[map[string]any](v); len(object) == 1 && !e.inDefault {
		for tag, inner := range object {
			switch named := t.branchesNamed(tag, inner); len(named) {
			case 0:
			case 1:
				return e.branch(t, named[0], inner, depth)
			default:
				return ambiguity(t.branches[named[0]], t.branches[named[1]])
			}
		}
	}
	candidates := make([]int, 0, 4)
	for i, branch := range t.branches {
		if branch.takesKindOf(v) {
			candidates = append(candidates, i)
		}
	}
	switch len(candidates) {
	case 0:
		return t.misfitOfKind(v)
	case 1:
		return e.branch(t, candidates[0], v, depth)
	default:
		return e.chooseBranch(t, candidates, v, depth)
	}
}

func (e *avroEncoder) branch(t *avroType, i int, v any, depth int) error {
	e.out = binary.AppendVarint(e.out, int64(i))
	return e.value(t.branches[i], v, depth+1)
}

// branchesNamed returns the branches of t that the object {tag: inner} selects. There are several only for a short name
// that they share.
func (t *avroType) branchesNamed(tag string, inner any) (named []int) {
	for i, branch := range t.branches {
		switch {
		case !branch.hasTag(tag) || !branch.takesKindOf(inner):
		case tag == branch.label():
			return []int{i}
		default:
			named = append(named, i)
		}
	}
	return named
}

// hasTag reports whether tag names t in a union: by its full or short name, or in a form like "long.timestamp-millis".
func (t *avroType) hasTag(tag string) bool {
	if tag == t.label() || tag == shortName(t.label()) {
		return true
	}
	kind, logical, found := strings.Cut(tag, ".")
	isObject := t.kind == "record" || t.kind == "map"
	return found && !isObject && kind == t.kind && logical == t.attributes["logicalType"]
}

// misfitOfKind returns the error for a value whose JSON type no branch of t takes.
func (t *avroType) misfitOfKind(v any) error {
	labels := make([]string, 0, maxProblems+1)
	for _, branch := range t.branches[:min(len(t.branches), maxProblems)] {
		labels = append(labels, branch.label())
	}
	if len(t.branches) > maxProblems {
		labels = append(labels, "...")
	}
	return misfitf("must be of one of the types %v, and cannot be %s", labels, describeKind(v))
}

// chooseBranch tries v with every candidate, so that the order of the branches never decides what a value means.
func (e *avroEncoder) chooseBranch(t *avroType, candidates []int, v any, depth int) error {
	var (
		start   = len(e.out)
		fitting []*avroType
		closest *misfit // of the branch that failed deepest in v, which is probably the intended one
	)
	for _, i := range candidates {
		if err := e.spend(trialSteps); err != nil {
			return err
		}
		branch, end := t.branches[i], len(e.out)
		err := e.branch(t, i, v, depth)
		if err != nil {
			e.out = e.out[:end]
			m, isMisfit := errors.AsType[*misfit](err)
			// A quoted number is probably meant for the decimal, unless an earlier branch takes strings.
			isQuotedDecimal := branch.isNumberInBytes() && is[string](v) && len(fitting) == 0 && !e.inDefault
			if !isMisfit || m.isFinal || isQuotedDecimal {
				return err
			}
			if closest == nil || len(m.path) > len(closest.path) {
				closest = m
			}
			continue
		}
		if e.inDefault { // the specification gives a default to the first branch that it fits
			return nil
		}
		for _, earlier := range fitting {
			if !readAlike(earlier, branch) {
				return ambiguity(earlier, branch)
			}
		}
		// The first of fitting is the branch whose encoding is in e.out.
		switch fitting = append(fitting, branch); {
		case len(fitting) == 1:
		case precisionOf(branch, v) > precisionOf(fitting[0], v):
			e.out = slices.Delete(e.out, start, end)
			fitting[0], fitting[len(fitting)-1] = branch, fitting[0]
		default:
			e.out = e.out[:end]
		}
	}
	if len(fitting) > 0 {
		return nil
	}
	if len(closest.path) == 0 {
		return misfitf("fits no branch of its union; for the first, it "+closest.format, closest.args...)
	}
	return closest
}

func ambiguity(a, b *avroType) error {
	return &misfit{
		format: `fits both %s and %s: name the branch, as in {%[1]q: ...}`, args: []any{a.label(), b.label()}, isFinal: true,
	}
}

// readAlike reports whether readers get the same value from two branches that both fit one JSON value.
func readAlike(a, b *avroType) bool {
	switch {
	case a.isPlainNumber() && b.isPlainNumber():
		// The word for a NaN or an infinity fits only float and double, which agree on it.
		return true
	case a.kind == "enum":
		// Two enums give a symbol two meanings, but a string beside an enum only extends it.
		return b.kind == "string"
	default:
		return a.kind == "string" && b.kind == "enum"
	}
}

// isPlainNumber reports whether readers get a number from t, rather than a date or a time.
func (t *avroType) isPlainNumber() bool {
	switch t.kind {
	case "int", "long":
		_, isTime := t.timeRange()
		return !isTime
	case "float", "double":
		return true
	default:
		return t.isNumberInBytes()
	}
}

// The results of precisionOf, from the worst to the best.
const (
	roundsToFloat = iota
	roundsToDouble
	keepsValue
)

// precisionOf rates how well t stores v, which fits it.
func precisionOf(t *avroType, v any) int {
	number, isNumber := v.(json.Number)
	if !isNumber || t.kind != "float" && t.kind != "double" {
		return keepsValue
	}
	f, _ := number.Float64()
	switch {
	case t.kind == "float" && float64(float32(f)) != f:
		return roundsToFloat
	case !isPrintedAs(f, number):
		return roundsToDouble
	default:
		return keepsValue
	}
}
