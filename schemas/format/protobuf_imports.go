package format

import (
	"errors"
	"strings"

	"github.com/bufbuild/protocompile"
	_ "google.golang.org/genproto/googleapis/type/calendarperiod" // built-in import
	_ "google.golang.org/genproto/googleapis/type/color"          // built-in import
	_ "google.golang.org/genproto/googleapis/type/date"           // built-in import
	_ "google.golang.org/genproto/googleapis/type/datetime"       // built-in import
	_ "google.golang.org/genproto/googleapis/type/dayofweek"      // built-in import
	_ "google.golang.org/genproto/googleapis/type/decimal"        // built-in import
	_ "google.golang.org/genproto/googleapis/type/expr"           // built-in import
	_ "google.golang.org/genproto/googleapis/type/fraction"       // built-in import
	_ "google.golang.org/genproto/googleapis/type/interval"       // built-in import
	_ "google.golang.org/genproto/googleapis/type/latlng"         // built-in import
	_ "google.golang.org/genproto/googleapis/type/localized_text" // built-in import
	_ "google.golang.org/genproto/googleapis/type/money"          // built-in import
	_ "google.golang.org/genproto/googleapis/type/month"          // built-in import
	_ "google.golang.org/genproto/googleapis/type/phone_number"   // built-in import
	_ "google.golang.org/genproto/googleapis/type/postaladdress"  // built-in import
	_ "google.golang.org/genproto/googleapis/type/quaternion"     // built-in import
	_ "google.golang.org/genproto/googleapis/type/timeofday"      // built-in import
	"google.golang.org/protobuf/reflect/protoregistry"
)

// These declarations match the files in confluent-kafka-go (Copyright Confluent Inc., Apache License 2.0).
const (
	confluentDecimal = `syntax = "proto3"; package confluent.type;
message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }`
	confluentMeta = `syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";
message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
extend google.protobuf.FileOptions { Meta file_meta = 1088; }
extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }`
)

// builtinImport returns a file that clients import without registering it.
func builtinImport(path string) (result protocompile.SearchResult, err error) {
	switch {
	case path == "confluent/meta.proto":
		result.Source = strings.NewReader(confluentMeta)
	case path == "confluent/type/decimal.proto", path == "confluent/types/decimal.proto":
		result.Source = strings.NewReader(confluentDecimal)
	case strings.HasPrefix(path, "google/protobuf/"), strings.HasPrefix(path, "google/type/"):
		result.Desc, err = protoregistry.GlobalFiles.FindFileByPath(path)
	default:
		err = errors.New("add a reference named " + path)
	}
	return result, err
}
