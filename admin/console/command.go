package console

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// command is a felixctl command line. Its methods return a modified copy.
type command struct {
	name, args, flags []string
	before            string // the lines that precede it
}

func felixctl(subcommand ...string) command { return command{name: subcommand} }

// arg adds a positional argument, or a placeholder if the user has not entered it yet.
func (c command) arg(value string) command {
	c.args = append(slices.Clip(c.args), cmp.Or(value, "NAME"))
	return c
}

// flag adds a flag with a value, unless the value is empty.
func (c command) flag(name, value string) command {
	dashes := "--"
	if len(name) == 1 {
		dashes = "-"
	}
	if value != "" {
		c.flags = append(slices.Clip(c.flags), dashes+name, value)
	}
	return c
}

// on adds a flag without a separate value, such as "yes" or "durable=false", if set is true.
func (c command) on(name string, set bool) command {
	if set {
		c.flags = append(slices.Clip(c.flags), "--"+name)
	}
	return c
}

// after returns c as the line that follows previous, which may be the zero value.
func (c command) after(previous command) command {
	if previous.name != nil {
		c.before = previous.String() + "\n"
	}
	return c
}

// scoped adds the request's namespace to a cache command, unless it is felixctl's default.
func (r *request) scoped(c command) command {
	if r.namespace() == "default" {
		return c
	}
	return c.flag("namespace", r.namespace())
}

// String returns the command line, quoted for a POSIX shell.
func (c command) String() string {
	if c.name == nil {
		return ""
	}
	words := slices.Concat(c.name, c.args, c.flags)
	if slices.ContainsFunc(c.args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		words = slices.Concat(c.name, c.flags, []string{"--"}, c.args)
	}
	for i, w := range words {
		words[i] = quoteWord(w)
	}
	return c.before + "felixctl " + strings.Join(words, " ")
}

func quoteWord(word string) string {
	// A page or a terminal would alter these characters, or act on them.
	isUnsafe := func(r rune) bool { return r == utf8.RuneError || unicode.IsControl(r) && r != '\n' }
	switch {
	case plainWord.MatchString(word):
		return word
	case !strings.ContainsFunc(word, isUnsafe):
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	escaped := []byte("$'")
	for _, b := range []byte(word) {
		if b < ' ' || b > '~' || b == '\'' || b == '\\' {
			escaped = fmt.Appendf(escaped, `\%03o`, b)
		} else {
			escaped = append(escaped, b)
		}
	}
	return string(escaped) + "'"
}

var plainWord = regexp.MustCompile(`^[\w@%+:,./-][\w@%+=:,./-]*$`)
