package format

import "testing"

func namedRecord(name, fields string) string {
	return `{"type":"record","name":"` + name + `","fields":[` + fields + `]}`
}

func TestUnionNeverGuessesABranch(t *testing.T) {
	const (
		id      = `{"name":"id","type":"int"}`
		ints    = `{"type":"map","values":"int"}`
		strings = `{"type":"map","values":"string"}`
	)
	twins := namedRecord("Placed", id) + "," + namedRecord("Cancelled", id+","+optional("why", `"string"`))
	versions := namedRecord("a.R", id) + "," + namedRecord("b.R", id)
	for _, c := range []struct{ branches, value, want string }{
		{twins, `{"id":1}`, "fits both Placed and Cancelled"},
		{twins, `{"id":1,"why":"late"}`, `{"Cancelled":{"id":1,"why":"late"}}`},
		{twins, `{"Placed":{"id":1}}`, `{"Placed":{"id":1}}`},
		{twins, `{"id":1,"why":2}`, `field "why" must be of one of the types [null string]`},
		{twins, `{"other":1}`, "fits no branch"},
		{versions, `{"R":{"id":1}}`, "fits both a.R and b.R"},
		{versions, `{"b.R":{"id":1}}`, `{"b.R":{"id":1}}`},
		{namedRecord("R", id) + "," + ints, `{"id":1}`, "fits both R and map"},
		{namedRecord("R", id) + "," + ints, `{"k":1}`, `{"map":{"k":1}}`},
		{namedRecord("R", id) + `,{"type":"map","values":` + strings + `}`, `{"R":{"id":"x"}}`, `field "id" must be`},
		// An ambiguous member must not leave the whole value to another branch.
		{
			namedRecord("R", `{"name":"a","type":["string","bytes"]}`) + "," + strings, `{"a":"x"}`,
			`field "a" fits both string and bytes`,
		},
		{`"string","bytes"`, `"€"`, `{"string":"€"}`},
		{`"string","double"`, `"NaN"`, "fits both string and double"},
		{`"string","double"`, `NaN`, `{"double":"NaN"}`},
		{`"string","double"`, `"1.5"`, `{"string":"1.5"}`},
		{enumE + `,"string"`, `"A"`, `{"E":"A"}`},
		{`"string",` + enumE + `,{"type":"enum","name":"G","symbols":["A"]}`, `"A"`, "fits both E and G"},
		{`"int",` + logical("long", "timestamp-millis"), `1`, "fits both int and long"},
		{logical("int", "date") + `,"double"`, `0.5`, `{"double":0.5}`},

		// Readers get the same number from these branches, so it goes to the first that keeps it.
		{`"int","long"`, `1`, `{"int":1}`},
		{`"int","long"`, `3000000000`, `{"long":3000000000}`},
		{`"float","double"`, `0.5`, `{"float":0.5}`},
		{`"float","double"`, `0.1`, `{"double":0.1}`},
		{`"float","double"`, `0.10000000000000000001`, `{"double":0.1}`},
		{`"float","double","long"`, `16777217`, `{"double":16777217}`},
		{`"float","double","long"`, `9007199254740993`, `{"long":9007199254740993}`},
		{`"double",` + decimal(30, 20), `0.10000000000000000001`, `{"bytes":0.10000000000000000001}`},

		// An optional value has no tag, unless it would be taken for one.
		{`"null",` + ints, `{"map":1}`, `{"map":1}`},
		{`"null",{"type":"map","values":` + ints + `}`, `{"map":{"map":{}}}`, `{"map":{"map":{}}}`},
		{`"null",{"type":"map","values":` + ints + `}`, `{"k":{},"map":{}}`, `{"k":{},"map":{}}`},
		{`"null",{"type":"map","values":"null"}`, `{"map":{"null":null}}`, `{"map":{"null":null}}`},
		{`"null",` + namedRecord("n.R", optional("R", `"n.R"`)), `{"n.R":{"R":{"R":null}}}`, `{"n.R":{"R":{"R":null}}}`},
	} {
		expectStored(t, mustParse(t, Avro, "["+c.branches+"]"), c.value, c.want)
	}
}

func TestUnionsThatAreTriedWithinEachOtherAreLimited(t *testing.T) {
	fields := func(last string) string {
		return `{"name":"next","type":["null","A","B"]},{"name":"last","type":"` + last + `"}`
	}
	s := mustParse(t, Avro, "["+namedRecord("A", fields("string"))+","+namedRecord("B", fields("int"))+"]")
	expectStored(t, s, `{"next":null,"last":1}`, `{"B":{"next":null,"last":1}}`)
	expectStored(t, s, series(60, `{"next":`)+"null"+series(60, `,"last":1}`), "too many steps")
}
