package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestOwnFilesCannotAffectTheirPackage(t *testing.T) {
	const own = "package p\nconst limit = 1\nvar pattern = regexp.MustCompile(``)\ntype plan struct{}\nfunc (*plan) run() { shared() }\nfunc start() {}\n"
	const shared = "package p\ntype node struct{ limit int }\nfunc shared() { _ = node{}.limit }\n"
	for _, test := range []struct{ own, shared, want string }{
		{"", "", "<nil>"},
		{"", "var a = limit", "uses limit"},
		{"", "func f() { start() }", "uses start"},
		{"", "func (plan) f() {}", "uses plan"},
		{"", "type a struct{ *plan }", "uses plan"},
		{"func (*node) stop() {}", "", "adds the method stop"},
		{"func init() {}", "", "runs at initialization"},
		{"var _ = shared()", "", "runs at initialization"},
	} {
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{
			"own.go": own, "own_more.go": "package p\n" + test.own, "shared.go": shared + test.shared,
			"shared_test.go": "package p\nvar _ = limit",
		})
		if got := fmt.Sprint(checkOwnFiles(dir, []string{"own"})); !strings.Contains(got, test.want) {
			t.Errorf("%s%s: got %s, want %s", test.own, test.shared, got, test.want)
		}
	}
}
