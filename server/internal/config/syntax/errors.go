package syntax

import "fmt"

// ErrorList collects validation errors for errors.Join, which ignores nil entries.
type ErrorList []error

// Addf appends an error as fmt.Errorf formats it.
func (e *ErrorList) Addf(format string, args ...any) { *e = append(*e, fmt.Errorf(format, args...)) }
