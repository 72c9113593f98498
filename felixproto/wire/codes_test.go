package wire

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestCodes(t *testing.T) {
	for c := CodeUnauthenticated; c <= CodeRevoked; c++ {
		if back, known := ParseCode(c.String()); !known || back != c {
			t.Errorf("code %d is %q, which is %d", c, c, back)
		}
		if r := c.Retry(); r == 0 || ParseRetry(r.String()) != r {
			t.Errorf("code %v has class %d", c, r)
		}
	}
	if c, known := ParseCode(""); known {
		t.Errorf("the empty name is code %d", c)
	}
	if _, known := ParseCode("newer"); known || Code(99).String() != "" || Code(99).Retry() != RetryFatal {
		t.Error("an unknown code was recognized or is not fatal")
	}
	for _, k := range errcode.Kinds() {
		f := Failure{Code: Code(k.Felix().Code).String(), Retry: Retry(k.Felix().Retry).String()}
		if c, known := ParseCode(f.Code); !known || f.Class() == 0 {
			t.Errorf("kind %v maps to %+v (%v)", k, f, c)
		}
	}
	if ParseRetry("newer") != RetryFatal || ParseRetry("") != 0 || Retry(9).String() != "fatal" {
		t.Error("an unknown class is not fatal")
	}
}
