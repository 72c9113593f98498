package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/internal/contexts"
)

// ContextFile is a parsed context file. It is edited line by line to preserve the user's comments and layout.
type ContextFile struct {
	Path     string
	lines    []string
	Contexts map[string]ContextSettings
	Current  string
}

// LoadContexts reads the configured context file, or the default one. If the file does not exist, it returns
// fs.ErrNotExist together with an empty file that can be edited and saved.
func (a *App) LoadContexts() (*ContextFile, error) {
	f := &ContextFile{Path: a.ConfigPath, Contexts: map[string]ContextSettings{}}
	if f.Path == "" {
		f.Path = contexts.DefaultFile(parseEnviron(a.Proc.Environ))
	}
	if f.Path == "" {
		return f, fmt.Errorf("none of HOME, XDG_CONFIG_HOME and APPDATA is set: specify a file with --config: %w",
			fs.ErrNotExist)
	}
	text, err := ReadLimited(f.Path, contexts.MaxFileBytes)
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
	hasModes := runtime.GOOS != "windows"
	if info, err := os.Stat(f.Path); err == nil && hasModes && info.Mode().Perm()&0o077 != 0 && f.hasInlineTokens() {
		a.Warnf("other users can read the tokens in %s: run chmod 600 %s", f.Path, f.Path)
	}
	return f, nil
}

func (f *ContextFile) parse() error {
	all, current, err := contexts.Parse(strings.Join(f.lines, ""))
	if err != nil {
		return UsageErrorf("%s, %w", f.Path, err)
	}
	for name, c := range all {
		all[name] = c.WithAbsolutePaths(f.Path)
	}
	f.Contexts, f.Current = all, current
	return nil
}

func (f *ContextFile) hasInlineTokens() bool {
	for _, c := range f.Contexts {
		if c["token"] != "" || c["secret"] != "" || c["controlplane_token"] != "" {
			return true
		}
	}
	return false
}

// Lookup returns the named context, or a not-found error that lists the available contexts.
func (f *ContextFile) Lookup(name string) (ContextSettings, error) {
	c, ok := f.Contexts[name]
	switch {
	case ok:
		return c, nil
	case len(f.Contexts) == 0:
		return nil, NotFoundErrorf("no context %q: create it with felixctl context add, "+
			"or specify another file with --config", name)
	default:
		return nil, NotFoundErrorf("context file %s has no context %q (available: %s)", f.Path, name,
			strings.Join(f.Names(), ", "))
	}
}

// Names returns the sorted context names.
func (f *ContextFile) Names() []string { return slices.Sorted(maps.Keys(f.Contexts)) }

// ContextNames returns the context names for shell completion, or nil if the file cannot be read.
func (a *App) ContextNames() []string {
	f, err := a.LoadContexts()
	if err != nil {
		return nil
	}
	return f.Names()
}

var contextNamePattern = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// Put adds a context, replacing any existing context with the same name.
func (f *ContextFile) Put(name string, c ContextSettings) error {
	if !contextNamePattern.MatchString(name) {
		return UsageErrorf("invalid context name %q: use 1 to 64 characters from a-z, A-Z, 0-9, _ and -", name)
	}
	f.Remove(name)
	if n := len(f.lines); n > 0 && strings.TrimSpace(f.lines[n-1]) != "" {
		f.lines = append(f.lines, "\n")
	}
	f.lines = append(f.lines, "[context."+name+"]\n")
	for _, key := range contexts.Keys {
		if c[key] == "" {
			continue
		}
		if EscapeUnprintable(c[key]) != c[key] {
			return UsageErrorf("the value of %s contains unprintable characters", key)
		}
		f.lines = append(f.lines, key+" = "+strconv.Quote(c[key])+"\n")
	}
	return nil
}

// Remove deletes the named context's table. It keeps the comments directly above the next table.
func (f *ContextFile) Remove(name string) {
	entries := contexts.Scan(strings.Join(f.lines, ""))
	i := slices.IndexFunc(entries, func(e contexts.Entry) bool { return e.IsTable && e.Key[1] == name })
	if i < 0 {
		return
	}
	end := len(f.lines)
	if n := slices.IndexFunc(entries[i+1:], func(e contexts.Entry) bool { return e.IsTable }); n >= 0 {
		last, next := entries[i+n], entries[i+n+1]
		end = next.First
		for end > last.End && strings.HasPrefix(strings.TrimSpace(f.lines[end-1]), "#") {
			end--
		}
	}
	f.lines = slices.Delete(f.lines, entries[i].First, end)
}

// SetCurrent sets the context that commands use by default. An empty name clears it.
func (f *ContextFile) SetCurrent(name string) {
	at := 0
	// Only the current key may precede the first table.
	if entries := contexts.Scan(strings.Join(f.lines, "")); len(entries) > 0 && !entries[0].IsTable {
		at = entries[0].First
		f.lines = slices.Delete(f.lines, at, entries[0].End)
	}
	if name != "" {
		f.lines = slices.Insert(f.lines, at, contexts.CurrentKey+" = "+strconv.Quote(name)+"\n")
	}
}

// Save atomically replaces the file on disk and sets its mode to 0600.
func (f *ContextFile) Save() error {
	if err := f.parse(); err != nil {
		return err
	}
	path := f.Path
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target // replace the target, not the symlink
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	// The new file is private, because the mode of an existing one may be too permissive for tokens.
	t, err := os.CreateTemp(dir, ".contexts-*")
	if err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	_, err = t.WriteString(strings.Join(f.lines, ""))
	if err = errors.Join(err, t.Sync(), t.Close()); err == nil {
		err = os.Rename(t.Name(), path)
	}
	if err != nil {
		err = errors.Join(err, os.Remove(t.Name()))
	}
	return WithOp("write contexts", err)
}

// ContextFromFlags builds a context from the flags of cmd. If from names a context file, the flags are applied on top
// of that file's current context.
func (a *App) ContextFromFlags(cmd *cobra.Command, from string) (ContextSettings, error) {
	c := ContextSettings{}
	if from != "" {
		var err error
		if c, err = readCurrentContext(from); err != nil {
			return nil, WithOp("--from", err)
		}
	}
	if cmd.Flags().Changed("user") {
		c = c.WithoutCredentials()
	}
	native := setting{flag: "brokers", key: "brokers", field: func(s *Settings) *string { return &s.Brokers }}
	for _, s := range append(slices.Clone(settingTable), namespaceSetting, native) {
		if s.key == "" || !cmd.Flags().Changed(s.flag) {
			continue
		}
		value := *s.field(&a.Settings)
		if strings.HasSuffix(s.key, "_file") {
			if abs, err := filepath.Abs(value); err == nil {
				value = abs
			}
		}
		for flag, other := range alternativeTokenFlag {
			if flag == s.flag {
				delete(c, strings.ReplaceAll(other, "-", "_"))
			}
		}
		c[s.key] = value
	}
	return c, nil
}

// readCurrentContext returns the current context of a file.
func readCurrentContext(path string) (ContextSettings, error) {
	c, err := contexts.ReadCurrent(path)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, contexts.ErrNoCurrent):
		return nil, NotFoundErrorf("%w", err)
	case err != nil:
		return nil, UsageErrorf("%w", err)
	}
	return c, nil
}
