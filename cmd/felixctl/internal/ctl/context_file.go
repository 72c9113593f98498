package ctl

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// @ is a parsed context file. It is edited line by line to preserve the user's comments and layout.
type contextFile struct {
	path     string
	lines    []string
	contexts map[string]contextSettings
	current  string
}

// @ reads the configured context file, or the default one. If the file does not exist, it returns fs.ErrNotExist
// together with an empty file that can be edited and saved.
func (a *app) loadContexts() (*contextFile, error) {
	f := &contextFile{path: a.configPath, contexts: map[string]contextSettings{}}
	if f.path == "" {
		f.path = defaultContextFile(parseEnviron(a.proc.Environ))
	}
	if f.path == "" {
		return f, fmt.Errorf("neither HOME nor XDG_CONFIG_HOME is set: specify a file with --config: %w", fs.ErrNotExist)
	}
	text, err := readLimited(f.path, maxContextFileBytes)
	if err != nil {
		return f, err
	}
	f.lines = slices.Collect(strings.Lines(string(text)))
	if n := len(f.lines); n > 0 {
		f.lines[n-1] = strings.TrimSuffix(f.lines[n-1], "\n") + "\n"
	}
	if err := f.parse(); err != nil {
		return f, err
	}
	if info, err := os.Stat(f.path); err == nil && info.Mode().Perm()&0o077 != 0 && f.hasInlineTokens() {
		a.warnf("other users can read the tokens in %s: run chmod 600 %s", f.path, f.path)
	}
	return f, nil
}

func (f *contextFile) parse() error {
	contexts, current, err := parseContexts(strings.Join(f.lines, ""))
	if err != nil {
		return usageErrorf("%s, %w", f.path, err)
	}
	f.contexts, f.current = contexts, current
	return nil
}

func (f *contextFile) hasInlineTokens() bool {
	for _, c := range f.contexts {
		if c["token"] != "" || c["controlplane_token"] != "" {
			return true
		}
	}
	return false
}

// @ returns the named context, or a not-found error that lists the available contexts.
func (f *contextFile) lookup(name string) (contextSettings, error) {
	c, ok := f.contexts[name]
	switch {
	case ok:
		return c, nil
	case len(f.contexts) == 0:
		return nil, notFoundErrorf("no context %q: create it with felixctl context add, or specify another file with --config", name)
	default:
		return nil, notFoundErrorf("context file %s has no context %q (available: %s)", f.path, name, strings.Join(f.names(), ", "))
	}
}

func (f *contextFile) names() []string { return slices.Sorted(maps.Keys(f.contexts)) }

// @ returns the context names for shell completion, or nil if the file cannot be read.
func (a *app) contextNames() []string {
	f, err := a.loadContexts()
	if err != nil {
		return nil
	}
	return f.names()
}

var contextNamePattern = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// @ adds a context, replacing any existing context with the same name.
func (f *contextFile) put(name string, c contextSettings) error {
	if !contextNamePattern.MatchString(name) {
		return usageErrorf("invalid context name %q: use 1 to 64 characters from a-z, A-Z, 0-9, _ and -", name)
	}
	f.remove(name)
	if n := len(f.lines); n > 0 && strings.TrimSpace(f.lines[n-1]) != "" {
		f.lines = append(f.lines, "\n")
	}
	f.lines = append(f.lines, "["+contextTablePrefix+name+"]\n")
	for _, key := range contextKeys {
		if c[key] == "" {
			continue
		}
		if strings.ContainsFunc(c[key], func(r rune) bool { return !unicode.IsPrint(r) }) {
			return usageErrorf("the value of %s contains unprintable characters", key)
		}
		f.lines = append(f.lines, key+" = "+strconv.Quote(c[key])+"\n")
	}
	return nil
}

// remove cuts a context's table out. Comments that stand right above the next table stay.
func (f *contextFile) remove(name string) {
	for i, line := range f.lines {
		if n, ok := tableName(line); !ok || n != name {
			continue
		}
		end := i + 1
		for end < len(f.lines) && !strings.HasPrefix(strings.TrimSpace(f.lines[end]), "[") {
			end++
		}
		for end < len(f.lines) && end > i+1 && strings.HasPrefix(strings.TrimSpace(f.lines[end-1]), "#") {
			end--
		}
		f.lines = slices.Delete(f.lines, i, end)
		return
	}
}

// setCurrent names the context that counts when none is named; "" is none.
func (f *contextFile) setCurrent(name string) {
	line := ""
	if name != "" {
		line = currentKey + " = " + strconv.Quote(name) + "\n"
	}
	for i, l := range f.lines {
		text := strings.TrimSpace(l)
		if strings.HasPrefix(text, "[") {
			break
		}
		if key, _, ok := strings.Cut(text, "="); ok && strings.TrimSpace(key) == currentKey {
			f.lines[i] = line
			return
		}
	}
	if line != "" {
		f.lines = slices.Insert(f.lines, 0, line)
	}
}

// @ atomically replaces the file on disk and sets its mode to 0600.
func (f *contextFile) save() error {
	if err := f.parse(); err != nil {
		return err
	}
	path := f.path
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target // replace the target, not the symlink
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	t, err := os.CreateTemp(dir, ".felixctl-*") // made with mode 0600
	if err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	_, err = t.WriteString(strings.Join(f.lines, ""))
	if err = errors.Join(err, t.Sync(), t.Close()); err == nil {
		err = os.Rename(t.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("write contexts: %w", errors.Join(err, os.Remove(t.Name())))
	}
	return nil
}
