package format

import (
	"strings"
	"testing"
)

func TestStringIsRejectedForADecimal(t *testing.T) {
	const (
		fixed = `{"type":"fixed","name":"F","size":4,"logicalType":"decimal","precision":9,"scale":2}`
		both  = "write 9.99 without quotes, or 9593306.17 "
	)
	price := decimal(10, 2)
	inner := `["int",{"type":"record","name":"I","fields":[{"name":"p","aliases":["q"],"type":["int",` + price + `]}]}]`
	for _, c := range []struct{ typ, value, field, want string }{
		{price, `"9.99"`, "a", both},
		{price, `"\u0039.99"`, "a", both},
		{price, `"9.99","f":NaN`, "a", both},
		{price, `"-.5"`, "a", "write -0.5 "},
		{price, `"+01e2"`, "a", "write 1e2 "},
		{price, `"9,99"`, "a", "without quotes"},
		{price, `"$9.9"`, "a", "without quotes"},
		{price, `""`, "a", "write a number"},
		{price, `"NaN"`, "a", "write a number"},
		{price, `"NA"`, "a", "or 200.33 if"},
		{price, `"-"`, "a", "or 0.45 if"},
		{price, `" "`, "a", "write a number"},
		{price, `"NaN "`, "a", "write a number"},
		{fixed, `"free"`, "a", "write a number"},
		{price, `"-Inf"`, "a", "write a number"},
		{`["null",` + price + `]`, `"null"`, "a", "write a number"},
		{price, `"9.9\n"`, "a", "write 9.9 "},
		{fixed, `"9.99"`, "a", both},
		{`["null",` + fixed + `]`, `"19.99"`, "a", "write 19.99 "},
		{`["string",` + fixed + `]`, `{"n.F":"9.99"}`, "a", both},
		{`["null",` + price + `]`, `"9.99"`, "a", both},
		{`[` + price + `,"string"]`, `"9.99"`, "a", both},
		{`["string",` + price + `]`, `{"bytes":"9.99"}`, "a", both},
		{`{"type":"array","items":["int",` + price + `]}`, `[1,"9.99"]`, "a.1", both},
		{`["int",{"type":"map","values":["int",` + price + `]}]`, `{"map":"9.99"}`, "a.map", both},
		{inner, `{"q":"9.99"}`, "a.q", both},
		{inner, `{"n.I":{"p":"9.99"}}`, "a.p", both},
		{price, `"¥100"`, "a", "or -15235030.56 if"},
		{price, `"€100"`, "a", "write a number"},
		{price, `"\u0003\u00e7"`, "a", "or 9.99 if"},
		{price, `"\n"`, "a", "or 0.10 if"},
		// These are not strings for a valid decimal.
		{price, `9.99,"f":-Infinity`, "", ""},
		{price, `9593306.17`, "", ""},
		{`["string",` + price + `]`, `"9.99"`, "", ""},
		{`[` + price + `,"string"]`, `{"string":"9.99"}`, "", ""},
		{decimal(2, 3), `"9.99"`, "", ""},
	} {
		s := mustParse(t, Avro, record(`{"name":"a","type":`+c.typ+`},{"name":"f","type":"double","default":0}`))
		_, err := s.Encode([]byte(`{"a":`+c.value+`}`), "")
		ok := c.want == ""
		if err != nil {
			ok = strings.Contains(err.Error(), `field "`+c.field+`"`) && strings.Contains(err.Error(), c.want)
		}
		if !ok {
			t.Errorf("%s for %s: got %v, want %q for the field %q", c.value, c.typ, err, c.want, c.field)
		}
	}
}
