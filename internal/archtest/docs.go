package archtest

import (
	"go/ast"
	"go/token"
	"strings"
)

// exportedDocs reports exported declarations that have no doc comment. A comment on a group of constants or variables
// covers the whole group.
func exportedDocs(s source) []string {
	if s.isTest() || s.file.Name.Name == "main" {
		return nil
	}
	var out []string
	missing := func(id *ast.Ident) {
		out = append(out, s.position(id.Pos())+": "+id.Name+" is exported and has no doc comment")
	}
	for _, d := range s.file.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			if d.Name.IsExported() && d.Doc == nil && receiverExported(d) {
				missing(d.Name)
			}
		case *ast.GenDecl:
			if d.Tok == token.IMPORT {
				continue
			}
			for _, spec := range d.Specs {
				findUndocumented(spec, d.Doc != nil, missing)
			}
		}
	}
	return out
}

// findUndocumented calls missing for each exported name in spec that has no comment. group is true if the enclosing
// declaration has one.
func findUndocumented(spec ast.Spec, group bool, missing func(*ast.Ident)) {
	switch sp := spec.(type) {
	case *ast.TypeSpec:
		if sp.Name.IsExported() && sp.Doc == nil && !group {
			missing(sp.Name)
		}
	case *ast.ValueSpec:
		if sp.Doc != nil || sp.Comment != nil || group {
			return
		}
		for _, id := range sp.Names {
			if id.IsExported() {
				missing(id)
			}
		}
	}
}

// receiverExported reports whether f is a plain function or a method of an exported type.
func receiverExported(f *ast.FuncDecl) bool {
	if f.Recv == nil || len(f.Recv.List) == 0 {
		return true
	}
	t := f.Recv.List[0].Type
	for {
		switch x := t.(type) {
		case *ast.StarExpr:
			t = x.X
		case *ast.IndexExpr:
			t = x.X
		case *ast.IndexListExpr:
			t = x.X
		case *ast.Ident:
			return x.IsExported()
		default:
			return false
		}
	}
}

// packageDocs reports packages that have no package comment in doc.go or are not covered by allowedImports.
func packageDocs(sources []source) []string {
	type state struct{ hasCode, hasDoc bool }
	packages := map[string]*state{}
	for _, s := range sources {
		st := packages[s.pkg]
		if st == nil {
			st = &state{}
			packages[s.pkg] = st
		}
		st.hasCode = st.hasCode || !s.isTest()
		if s.name == "doc.go" && s.file.Doc != nil && len(strings.Fields(s.file.Doc.Text())) > 3 {
			st.hasDoc = true
		}
	}
	var out []string
	for pkg, st := range packages {
		if !st.hasDoc && st.hasCode {
			out = append(out, pkg+": no doc.go with a package comment")
		}
		if componentOf(pkg) == "" && st.hasCode {
			out = append(out, pkg+": not listed in allowedImports")
		}
	}
	return out
}
