package archtest

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
	"strings"
)

// maxLines is the length above which a file must be explained in longFiles.
const maxLines = 1000

// longFiles explains the files that may be longer than maxLines, by path.
var longFiles = map[string]string{}

// rule looks at one file and returns what is wrong with it, each as a sentence that begins with the place.
type rule func(source) []string

// rules are applied to every file of the tree, tests included; each decides by itself whether tests are its business.
var rules = map[string]rule{
	"imports":       imports,
	"bare_go":       bareGo,
	"exported_docs": exportedDocs,
	"file_length":   fileLength,
	"skips":         skips,
}

func imports(s source) []string {
	if s.isTest() {
		return nil
	}
	var out []string
	for _, spec := range s.file.Imports {
		p := strings.Trim(spec.Path.Value, `"`)
		if why := checkImport(s.pkg, p); why != "" {
			out = append(out, fmt.Sprintf("%s: imports %s: %s", s.at(spec.Pos()), p, why))
		}
	}
	return out
}

func bareGo(s source) []string {
	if s.isTest() {
		return nil
	}
	var out []string
	ast.Inspect(s.file, func(n ast.Node) bool {
		if g, ok := n.(*ast.GoStmt); ok {
			out = append(out, s.at(g.Pos())+": bare go statement: use the type's WaitGroup (wg.Go) or an errgroup")
		}
		return true
	})
	return out
}

func skips(s source) []string {
	if !s.isTest() {
		return nil
	}
	var out []string
	ast.Inspect(s.file, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		sel, ok := call.Fun.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		recv, ok := sel.X.(*ast.Ident)
		if ok && slices.Contains([]string{"t", "b", "f", "tb"}, recv.Name) && slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, sel.Sel.Name) {
			if !inFuzzBody(s, call.Pos()) {
				out = append(out, s.at(call.Pos())+": a test that skips itself checks nothing")
			}
		}
		return true
	})
	return out
}

// inFuzzBody says that a position lies in a fuzz function, where Skip rejects an input and not a test.
func inFuzzBody(s source, p token.Pos) bool {
	for _, d := range s.file.Decls {
		f, ok := d.(*ast.FuncDecl)
		if ok && strings.HasPrefix(f.Name.Name, "Fuzz") && f.Pos() <= p && p < f.End() {
			return true
		}
	}
	return false
}

func fileLength(s source) []string {
	p := s.pkg + "/" + s.name
	if s.isTest() || s.lines <= maxLines || longFiles[p] != "" {
		return nil
	}
	return []string{fmt.Sprintf("%s: %d lines: split it by what it holds, or explain it in longFiles", p, s.lines)}
}
