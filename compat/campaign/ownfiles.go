package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
)

// checkOwnFiles returns an error if the files in dir whose names start with one of prefixes can affect the rest of their
// package. They cannot if they run no code at initialization, declare methods only for their own types, and no other file
// names one of their declarations. It compares names without resolving them, so it may also reject a local variable.
func checkOwnFiles(dir string, prefixes []string) error {
	if len(prefixes) == 0 {
		return nil
	}
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return err
	}
	positions := token.NewFileSet()
	var own, others []*ast.File
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		if hasAnyPrefix(filepath.Base(path), prefixes) {
			own = append(own, file)
		} else {
			others = append(others, file)
		}
	}
	report := func(n ast.Node, problem string) {
		err = errors.Join(err, fmt.Errorf("%s: %s; move shared code to a file of no kind", positions.Position(n.Pos()), problem))
	}
	declared := declaredNames(own)
	for _, file := range own {
		for _, decl := range file.Decls {
			if problem := effectOnPackage(decl, declared); problem != "" {
				report(decl, problem)
			}
		}
	}
	for _, file := range others {
		visitNames(file, func(name *ast.Ident) {
			if declared[name.Name] {
				report(name, "uses "+name.Name)
			}
		})
	}
	return err
}

// declaredNames returns the names that files declare at the package level.
func declaredNames(files []*ast.File) map[string]bool {
	declared := map[string]bool{}
	for _, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.File, *ast.GenDecl:
				return true
			case *ast.FuncDecl:
				if n.Recv == nil {
					declared[n.Name.Name] = true
				}
			case *ast.TypeSpec:
				declared[n.Name.Name] = true
			case *ast.ValueSpec:
				for _, name := range n.Names {
					declared[name.Name] = true
				}
			}
			return false
		})
	}
	delete(declared, "_")
	return declared
}

// effectOnPackage describes how decl can affect code that names nothing in declared. It returns "" if it cannot.
func effectOnPackage(decl ast.Decl, declared map[string]bool) (problem string) {
	if f, ok := decl.(*ast.FuncDecl); ok {
		if f.Recv == nil {
			if f.Name.Name == "init" {
				return "runs at initialization"
			}
			return ""
		}
		hasOwnReceiver := false
		visitNames(f.Recv.List[0].Type, func(name *ast.Ident) { hasOwnReceiver = hasOwnReceiver || declared[name.Name] })
		if !hasOwnReceiver {
			return "adds the method " + f.Name.Name + " to a shared type"
		}
		return ""
	}
	ast.Inspect(decl, func(n ast.Node) bool {
		// A call into another package, such as regexp.MustCompile, is taken to have no effect on this one.
		if call, ok := n.(*ast.CallExpr); ok {
			if _, qualified := call.Fun.(*ast.SelectorExpr); !qualified && decl.(*ast.GenDecl).Tok == token.VAR {
				problem = "runs at initialization"
			}
		}
		return true
	})
	return problem
}

// visitNames calls visit for the identifiers below n, except for those that can only name a field or a method.
func visitNames(n ast.Node, visit func(*ast.Ident)) {
	skipped := map[*ast.Ident]bool{}
	ast.Inspect(n, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			skipped[n.Sel] = true
		case *ast.FuncDecl:
			skipped[n.Name] = true
		case *ast.Field:
			for _, name := range n.Names {
				skipped[name] = true
			}
		case *ast.Ident:
			if !skipped[n] {
				visit(n)
			}
		}
		return true
	})
}
