package config

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"
)

// AddFlags registers the flags of all settings that have one. The flags only store text, so that Load parses every
// source the same way. Boolean flags need no value.
func AddFlags(flags *pflag.FlagSet) {
	for _, s := range settings() {
		if s.Flag == "" {
			continue
		}
		usage := strings.ReplaceAll(s.Doc, "`", "") // pflag would use a backquoted word as the value placeholder
		if s.Default != "" {
			usage += " Default " + s.Default + "."
		}
		flags.Var(&settingFlag{kind: s.Kind}, s.Flag, usage+" ("+s.variables()[0]+")")
		if s.Kind == "bool" {
			flags.Lookup(s.Flag).NoOptDefVal = "true"
		}
	}
}

// settingFlag is a pflag.Value that stores its argument unparsed.
type settingFlag struct{ text, kind string }

// String implements pflag.Value.
func (f *settingFlag) String() string { return f.text }

// Set implements pflag.Value.
func (f *settingFlag) Set(s string) error { f.text = s; return nil }

// Type returns the type name shown in help.
func (f *settingFlag) Type() string { return f.kind }

// FlagValues returns the setting flags that were given on the command line, for Sources.Flags.
func FlagValues(flags *pflag.FlagSet) map[string]string {
	out := map[string]string{}
	flags.Visit(func(f *pflag.Flag) {
		if v, ok := f.Value.(*settingFlag); ok {
			out[f.Name] = v.text
		}
	})
	return out
}

// SetFlagsFromEnvironment sets each flag that was not given from its matching variable, and returns the other
// variables. It is for commands whose flags are not settings.
func SetFlagsFromEnvironment(flags *pflag.FlagSet, environ []string) (rest []string, err error) {
	byVariable := map[string]*pflag.Flag{}
	flags.VisitAll(func(f *pflag.Flag) { byVariable[flagVariable(f.Name)] = f })
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		if f := byVariable[name]; f == nil {
			rest = append(rest, kv)
		} else if !f.Changed && value != "" {
			if err := flags.Set(f.Name, value); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return rest, nil
}
