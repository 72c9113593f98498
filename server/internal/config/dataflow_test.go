package config

import (
	"errors"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const modulePath = "github.com/felixlog/felix/"

// dataFlow follows values through the module's non-test code. Copying a value to a field, variable or parameter only
// adds an edge. A value is consumed when it reaches anything else, such as a condition, a result or a library call.
// Parsing, defaulting, validating and logging a value do not count.
//
// Other modules are not loaded, which keeps the analysis fast. A field that is reached only through their types is
// therefore reported as unused.
type dataFlow struct {
	t        *testing.T
	fset     *token.FileSet
	info     types.Info
	packages map[string]*types.Package
	copies   map[types.Object][]types.Object
	consumed map[types.Object]bool
	// overrides has a stand-in variable for each topic config that is read by name from Topic.Overrides.
	overrides map[string]types.Object
}

func newDataFlow(t *testing.T) *dataFlow {
	t.Helper()
	f := &dataFlow{
		t: t, fset: token.NewFileSet(), packages: map[string]*types.Package{},
		info:   types.Info{Uses: map[*ast.Ident]types.Object{}, Defs: map[*ast.Ident]types.Object{}},
		copies: map[types.Object][]types.Object{}, consumed: map[types.Object]bool{},
		overrides: map[string]types.Object{},
	}
	f.check("sync/atomic", f.parse("", "package atomic; type Pointer[T any] struct{}; func (*Pointer[T]) Load() *T"))
	f.check("time", f.parse("", "package time; type Duration int64"))
	return f
}

func (f *dataFlow) parse(name string, src any) *ast.File {
	file, err := parser.ParseFile(f.fset, name, src, parser.SkipObjectResolution)
	if err != nil {
		f.t.Fatal(err)
	}
	return file
}

// Import implements types.Importer.
func (f *dataFlow) Import(path string) (*types.Package, error) {
	if p := f.packages[path]; p != nil {
		return p, nil
	}
	dir, ok := strings.CutPrefix(path, modulePath)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	p, err := build.ImportDir(filepath.Join("../../..", dir), 0)
	if err != nil {
		f.t.Fatal(err)
	}
	var files []*ast.File
	for _, name := range p.GoFiles {
		files = append(files, f.parse(filepath.Join(p.Dir, name), nil))
	}
	return f.check(path, files...), nil
}

// check type-checks a package and records every read of a variable or field in it.
func (f *dataFlow) check(path string, files ...*ast.File) *types.Package {
	conf := types.Config{Importer: f, Error: func(error) {}} // references to other modules are errors
	f.packages[path], _ = conf.Check(path, f.fset, files, &f.info)
	for _, file := range files {
		name := filepath.Base(f.fset.File(file.Pos()).Name())
		users := []string{"logging.go", "listeners.go", "tiered_storage.go", "topic_defaults.go"}
		usesSettings := slices.Contains(users, name)
		if file.Name.Name == "config" && !usesSettings || name == "configtable.go" {
			continue // these files define the settings
		}
		ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok {
				if v, ok := f.info.Uses[id].(*types.Var); ok {
					f.recordRead(v.Origin(), id, stack)
				}
			}
			if e, ok := n.(*ast.IndexExpr); ok && strings.HasSuffix(types.ExprString(e.X), ".Overrides") {
				key := types.ExprString(e.Index)
				if c, ok := f.object(e.Index).(*types.Const); ok {
					key = c.Val().ExactString()
				}
				key = strings.Trim(key, `"`)
				if f.overrides[key] == nil {
					f.overrides[key] = types.NewVar(e.Pos(), nil, key, nil)
				}
				f.recordRead(f.overrides[key], e, stack)
			}
			return true
		})
	}
	return f.packages[path]
}

// recordRead walks outward from an occurrence of v to the place that receives its value.
func (f *dataFlow) recordRead(v types.Object, child ast.Node, stack []ast.Node) {
	for _, parent := range slices.Backward(stack) {
		if targets, copied := f.copyTargets(parent, child); copied {
			f.copies[v] = append(f.copies[v], targets...)
			return
		}
		if _, ok := parent.(ast.Stmt); ok || f.isLibraryMethodArgument(parent, child) {
			break
		}
		child = parent
	}
	// Methods without parameters can only check the options against each other.
	if fn, ok := stack[1].(*ast.FuncDecl); ok && fn.Type.Params.NumFields() == 0 &&
		slices.Contains([]string{"withDefaults", "validate", "Init"}, fn.Name.Name) {
		return
	}
	f.consumed[v] = true
}

// copyTargets reports whether parent merely copies, overwrites or logs child, and returns where the value goes.
func (f *dataFlow) copyTargets(parent, child ast.Node) (targets []types.Object, copied bool) {
	isChild := func(e ast.Expr) bool { return e == child }
	switch p := parent.(type) {
	case *ast.KeyValueExpr:
		field, ok := f.object(p.Key).(*types.Var)
		return []types.Object{field}, ok && field.IsField()
	case *ast.AssignStmt:
		i, lhs := slices.IndexFunc(p.Rhs, isChild), p.Lhs
		if i < 0 {
			return nil, true
		}
		if len(lhs) == len(p.Rhs) {
			lhs = lhs[i : i+1]
		}
		for _, e := range lhs {
			targets = append(targets, f.object(e))
		}
		return targets, true
	case *ast.CallExpr:
		if fn, ok := f.object(p.Fun).(*types.Func); ok && fn.Scope() != nil && !returnsNumber(fn) {
			if i, params := slices.IndexFunc(p.Args, isChild), fn.Signature().Params(); i >= 0 && params.Len() > 0 {
				return []types.Object{params.At(min(i, params.Len()-1))}, true
			}
		}
		return nil, strings.HasPrefix(types.ExprString(p.Fun), "zap.")
	}
	return nil, false
}

// isLibraryMethodArgument reports whether parent passes child to a method of a variable of another module's type.
func (f *dataFlow) isLibraryMethodArgument(parent, child ast.Node) bool {
	call, ok := parent.(*ast.CallExpr)
	if !ok || call.Fun == child || f.object(call.Fun) != nil {
		return false
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if ok {
		_, ok = f.object(method.X).(*types.Var)
	}
	return ok
}

// returnsNumber reports whether fn only returns a number. Such a function is treated as a conversion of its arguments.
func returnsNumber(fn *types.Func) bool {
	results := fn.Signature().Results()
	if results.Len() != 1 {
		return false
	}
	basic, ok := results.At(0).Type().Underlying().(*types.Basic)
	return ok && basic.Info()&types.IsNumeric != 0
}

// object returns the variable, field or other declaration that e names or indexes, or nil.
func (f *dataFlow) object(e ast.Expr) types.Object {
	switch e := e.(type) {
	case *ast.Ident:
		return f.info.ObjectOf(e)
	case *ast.SelectorExpr:
		return f.object(e.Sel)
	case *ast.IndexExpr:
		return f.object(e.X)
	}
	return nil
}

// isConsumed reports whether the value of a struct field, or any copy of it, is consumed.
func (f *dataFlow) isConsumed(path, typeName, field string) bool {
	p := f.packages[path]
	start, _, _ := types.LookupFieldOrMethod(p.Scope().Lookup(typeName).Type(), true, p, field)
	return f.reachesConsumer(start)
}

// reachesConsumer reports whether the value of start, or any copy of it, is consumed as defined by dataFlow.
func (f *dataFlow) reachesConsumer(start types.Object) bool {
	seen := map[types.Object]bool{}
	var visit func(types.Object) bool
	visit = func(v types.Object) bool {
		if seen[v] {
			return false
		}
		seen[v] = true
		return f.consumed[v] || slices.ContainsFunc(f.copies[v], visit)
	}
	return visit(start)
}

// A field that is only copied, converted, logged, validated or assigned does not count as consumed.
func TestDataFlowIgnoresMereMentions(t *testing.T) {
	f := newDataFlow(t)
	f.check("p", f.parse("p.go", `package p
		type C struct{ Used, Commented, Copied, Converted, Passed, Logged, Validated, Discarded, Written int }
		type O struct{ used, copied, converted int }
		func (c C) validate() bool { return c.Validated > 0 }
		func ignore(n int) {}
		func double(n int) int { return 2 * n }
		func run(c C) { // c.Commented
			o := O{used: double(c.Used), copied: max(c.Copied, 1), converted: double(c.Converted)}
			ignore(c.Passed)
			zap.Int("Commented", c.Logged)
			_, c.Written = c.Discarded, 1
			for range o.used {}
		}`))
	for field := range strings.FieldsSeq("Used Commented Copied Converted Passed Logged Validated Discarded Written") {
		if got := f.isConsumed("p", "C", field); got != (field == "Used") {
			t.Errorf("%s: consumed = %v", field, got)
		}
	}
}
