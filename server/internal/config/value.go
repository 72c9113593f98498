package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// binding connects a setting to its Config field. set parses and validates text into the field. get formats the field
// in a form that set accepts.
type binding struct {
	set func(text string) error
	get func() string
}

func bindString(p *string) binding {
	return binding{
		set: func(s string) error { *p = s; return nil },
		get: func() string { return *p },
	}
}

func bindBool(p *bool) binding {
	return binding{
		set: func(s string) error {
			switch strings.ToLower(s) {
			case "1", "true", "yes":
				*p = true
			case "0", "false", "no":
				*p = false
			default:
				return fmt.Errorf("%q is not a boolean: use true or false (also 1, 0, yes, no)", s)
			}
			return nil
		},
		get: func() string { return strconv.FormatBool(*p) },
	}
}

func bindEnum(p *string, words ...string) binding {
	return binding{
		set: func(s string) error {
			if !slices.Contains(words, s) {
				return fmt.Errorf("%q is not one of %s", s, strings.Join(words, ", "))
			}
			*p = s
			return nil
		},
		get: func() string { return *p },
	}
}

// bindAddr binds a host:port address or the empty string. The host may be a name, or empty for all interfaces.
func bindAddr(p *string) binding {
	return binding{
		set: func(s string) error {
			if s != "" {
				if err := syntax.CheckAddr(s); err != nil {
					return err
				}
			}
			*p = s
			return nil
		},
		get: func() string { return *p },
	}
}

// rangeError reports a number that a setting does not allow.
type rangeError struct{ value, low, high int64 }

// Error names the value and the range.
func (e *rangeError) Error() string {
	return fmt.Sprintf("%d is outside the range %d to %d", e.value, e.low, e.high)
}

func bindInt(p *int, low, high int) binding {
	return binding{
		set: func(s string) error {
			n, err := strconv.Atoi(s)
			if err != nil {
				return fmt.Errorf("%q is not a whole number", s)
			}
			if n < low || n > high {
				return &rangeError{int64(n), int64(low), int64(high)}
			}
			*p = n
			return nil
		},
		get: func() string { return strconv.Itoa(*p) },
	}
}

// zeroMeansDefault wraps a size binding so that 0 selects def, even if 0 is out of range.
func zeroMeansDefault(b binding, def string) binding {
	return binding{
		set: func(s string) error {
			if n, err := units.Bytes.Parse(s); err == nil && n == 0 {
				s = def
			}
			return b.set(s)
		},
		get: b.get,
	}
}

// bindBytes binds a size from low to high bytes. If low is -1, that value means unlimited.
func bindBytes[T int | int64](p *T, low, high int64) binding {
	return bindSize(p, func(s string) (int64, error) { return parseQuantity(units.Bytes, s, low) }, low, high)
}

// bindRate binds a number of bytes per second.
func bindRate(p *int64) binding { return bindSize(p, units.ByteRate.Parse, 0, maxBytes) }

// bindRateLimit is bindRate for a setting where 0 means unlimited.
func bindRateLimit(p *int64) binding {
	b := bindRate(p)
	setRate := b.set
	b.set = func(s string) error {
		if s == "unlimited" {
			s = "0"
		}
		return setRate(s)
	}
	return b
}

func bindSize[T int | int64](p *T, parse func(string) (int64, error), low, high int64) binding {
	return binding{
		set: func(s string) error {
			n, err := parse(s)
			if err != nil {
				return err
			}
			if n < low || n > high {
				return fmt.Errorf("%d bytes is outside the range %d to %d", n, low, high)
			}
			*p = T(n)
			return nil
		},
		get: func() string { return formatBytes(*p) },
	}
}

// parseQuantity parses the value of a setting whose minimum is low. Only a limit that can be turned off has a negative
// minimum.
func parseQuantity(q units.Quantity, s string, low int64) (int64, error) {
	if low < 0 && (s == "-1" || s == "unlimited") {
		return -1, nil
	}
	return q.Parse(s)
}

func formatBytes[T int | int64](size T) string { return units.Bytes.Format(int64(size)) }

// durationQuantities holds the units that the name of a setting can end in.
var durationQuantities = map[time.Duration]units.Quantity{
	time.Millisecond: units.Milliseconds, time.Second: units.Seconds, time.Minute: units.Minutes,
}

// bindDuration binds a duration from low to high. A number without a suffix is in unit. If low is -1 unit, that value
// means unlimited.
func bindDuration(p *time.Duration, unit, low, high time.Duration) binding {
	return binding{
		set: func(s string) error {
			lowUnits, highUnits := int64(low/unit), int64(high/unit)
			n, err := parseQuantity(durationQuantities[unit], s, lowUnits)
			if err != nil {
				return err
			}
			if n < lowUnits || n > highUnits {
				return fmt.Errorf("%w %s", &rangeError{n, lowUnits, highUnits}, durationQuantities[unit].Unit())
			}
			*p = time.Duration(n) * unit
			return nil
		},
		get: func() string { return formatDuration(*p, unit) },
	}
}

func formatDuration(d, unit time.Duration) string { return strconv.FormatInt(int64(d/unit), 10) }

func millis(d time.Duration) string { return formatDuration(d, time.Millisecond) }

func seconds(d time.Duration) string { return formatDuration(d, time.Second) }

func bindList(p *[]string) binding {
	return binding{
		set: func(s string) error {
			var out []string
			for part := range strings.SplitSeq(s, ",") {
				if part = strings.TrimSpace(part); part == "" {
					return fmt.Errorf("%q has an empty entry", s)
				}
				out = append(out, part)
			}
			*p = out
			return nil
		},
		get: func() string { return strings.Join(*p, ",") },
	}
}

// bindCredentials binds a comma-separated list of tenant:password entries. Passwords may contain colons but not
// commas.
func bindCredentials(p *[]Credential) binding {
	return binding{
		set: func(s string) error {
			if s == "" {
				*p = nil
				return nil
			}
			var out []Credential
			for part := range strings.SplitSeq(s, ",") {
				tenant, password, ok := strings.Cut(part, ":")
				switch {
				case !ok || tenant == "" || password == "":
					return errors.New("each comma-separated entry must be tenant:password")
				case slices.ContainsFunc(out, func(c Credential) bool { return c.Tenant == tenant }):
					return fmt.Errorf("tenant %q appears twice", tenant)
				}
				out = append(out, Credential{Tenant: tenant, Password: password})
			}
			*p = out
			return nil
		},
		get: func() string {
			parts := make([]string, len(*p))
			for i, c := range *p {
				parts[i] = c.Tenant + ":" + c.Password
			}
			return strings.Join(parts, ",")
		},
	}
}
