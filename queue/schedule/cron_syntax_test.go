package schedule

import (
	"strings"
	"testing"
)

func TestCronErrorNamesTheFieldAndAFormThatWorks(t *testing.T) {
	for expression, want := range map[string][2]string{
		"*-5 * * * *":     {`minute "*-5"`, "*/15"},
		"0 1,?-6 * * *":   {`hour "1,?-6"`, "*/6"},
		"*/60 * * * *":    {`minute "*/60"`, "write 0 for once an hour"},
		"0 */24 * * *":    {`hour "*/24"`, "write 0 for once a day"},
		"0 0 32 * *":      {`day of month "32"`, "1 to 31"},
		"0 0 1 January *": {`month "January"`, "JAN"},
		"0 9 * * 5L":      {`day of week "5L"`, "FRI#L"},
		"0 9 * * Monday":  {`day of week "Monday"`, "MON"},
		"0 9 * *":         {"five fields", "30 2 * * MON"},
	} {
		err := (&Definition{Name: "a", Timing: Timing{Cron: expression}}).Validate(0)
		if err == nil || !strings.Contains(err.Error(), want[0]) || !strings.Contains(err.Error(), want[1]) {
			t.Errorf("%s: got %v, want %q", expression, err, want)
		}
	}
	for _, expression := range []string{"*/15 */6 L JAN,JUL *", "0 0 * * MON#1", "0 0 ? * FRI#L", "*,5 * * * *", "@daily"} {
		if err := (&Definition{Name: "a", Timing: Timing{Cron: expression}}).Validate(0); err != nil {
			t.Errorf("%s: %v", expression, err)
		}
	}
	mustCompile(t, "*-5 * * * *", "") // release 0.4.0 has stored such schedules
}
