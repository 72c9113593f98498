package httpproto

import "testing"

func TestBatchRejectsUnpairedSurrogates(t *testing.T) {
	for value, valid := range map[string]bool{
		`\ud83d\uDE00`: true, `\\ud800`: true, `\ufffd\n`: true,
		`\ud800`: false, `\udc00\ud800`: false, `\ud800x\udc00`: false, `\\\ud800\u0041`: false,
	} {
		_, err := parseRecords([]byte(`{"records":[{"value":"`+value+`"}]}`), 0, func() error { return nil })
		if (err == nil) != valid {
			t.Errorf("%s: got %v", value, err)
		}
	}
}
