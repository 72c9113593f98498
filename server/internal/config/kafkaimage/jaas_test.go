package kafkaimage

import "testing"

func FuzzParseJAAS(f *testing.F) {
	f.Add(`KafkaServer { M required user_a="1" /* c */ b='\''; }; // end`)
	f.Add(`M optional a=`)
	f.Fuzz(func(t *testing.T, text string) {
		if sections, err := parseJAAS(text); err != nil && sections != nil {
			t.Errorf("got %v in spite of %v", sections, err)
		}
	})
}
