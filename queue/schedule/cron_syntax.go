package schedule

import (
	"regexp"
	"strings"
)

// cronFields describes the fields of an expression, for errors. The library's errors name neither the field nor a form
// that works.
var cronFields = [...]struct{ name, forms string }{
	{"minute", "0 to 59, as in 30, 0,30, 10-20 or */15; a step must be below 60, so write 0 for once an hour"},
	{"hour", "0 to 23, as in 2, 8,20, 9-17 or */6; a step must be below 24, so write 0 for once a day"},
	{"day of month", "1 to 31, as in 1, 1,15, 1-7 or */2, or L for the last day"},
	{"month", "1 to 12 or JAN to DEC, as in 1, JAN,JUL, 6-8 or */3"},
	{"day of week", "0 to 7 or SUN to SAT, as in MON, SAT,SUN or 1-5, or MON#1 for a month's first Monday, or FRI#L " +
		"for its last Friday"},
}

// strayWildcard matches a wildcard with a range, such as *-5. The library ignores all that follows the wildcard.
var strayWildcard = regexp.MustCompile(`[*?][^/,]`)

// checkCronFields returns an error that names the first invalid field of an expression, if it has five.
//
// It is stricter than the library. A stored expression is therefore checked only if the library rejects it.
func checkCronFields(expression string) error {
	fields := strings.Fields(expression)
	if len(fields) != len(cronFields) {
		return nil
	}
	for i, field := range fields {
		alone := [len(cronFields)]string{"*", "*", "*", "*", "*"}
		alone[i] = field
		if _, err := cronParser.Parse(strings.Join(alone[:], " ")); err != nil || strayWildcard.MatchString(field) {
			return invalidf("cron %.64q has the invalid %s %.32q: use %s", expression, cronFields[i].name, field,
				cronFields[i].forms)
		}
	}
	return nil
}
