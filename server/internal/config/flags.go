package config

import (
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
