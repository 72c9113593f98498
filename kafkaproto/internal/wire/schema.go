package wire

import "math"

// field is one field of a request body.
type field struct {
	kind     fieldKind
	size     int16 // size of a fixedField in bytes
	from, to int16 // first and last version that have the field
	elem     []field
}

type fieldKind uint8

const (
	fixedField  fieldKind = iota
	stringField           // nullable or not
	bytesField
	arrayField  // array of structs; each element ends with tags in flexible versions
	listField   // array of primitives, without tags
	structField // nullable struct, preceded by a byte that is -1 for null
	maxVersion  = math.MaxInt16
)

// fixed describes a fixed-width field of size bytes.
func fixed(size int16) field { return field{kind: fixedField, size: size, to: maxVersion} }

// text describes a string field.
func text() field { return field{kind: stringField, to: maxVersion} }

// blob describes a bytes field.
func blob() field { return field{kind: bytesField, to: maxVersion} }

// array describes an array of structs with the given fields.
func array(elem ...field) field { return field{kind: arrayField, elem: elem, to: maxVersion} }

// list describes an array of primitives.
func list(elem field) field { return field{kind: listField, elem: []field{elem}, to: maxVersion} }

func nullableStruct(elem ...field) field {
	return field{kind: structField, elem: elem, to: maxVersion}
}

// since restricts f to the given version and later.
func (f field) since(version int16) field { f.from = version; return f }

// until restricts f to the given version and earlier.
func (f field) until(version int16) field { f.to = version; return f }

func boolean() field { return fixed(1) }

func i8() field { return fixed(1) }

func i16() field { return fixed(2) }

func i32() field { return fixed(4) }

func i64() field { return fixed(8) }

func uuid() field { return fixed(16) }

// requestSchema describes the layout of a request body. flexible is the first version with compact encodings.
type requestSchema struct {
	flexible int16
	fields   []field
}

// schemaOf returns the request schema for the supported versions of an API. Produce and Fetch have none, because they
// are not decoded by kmsg.
func schemaOf(key int16) (requestSchema, bool) {
	switch key {
	case 2: // ListOffsets
		return requestSchema{6, []field{
			i32(), i8().since(2),
			array(text(), array(i32(), i32().since(4), i64())),
			i32().since(10),
		}}, true
	case 3: // Metadata
		return requestSchema{9, []field{
			array(uuid().since(10), text()),
			boolean().since(4), boolean().since(8).until(10), boolean().since(8),
		}}, true
	case 8: // OffsetCommit
		return requestSchema{8, []field{
			text(), i32(), text(), text().since(7), i64().since(2).until(4),
			array(text().until(9), uuid().since(10), array(i32(), i64(), i64().until(1), i32().since(6), text())),
		}}, true
	case 9: // OffsetFetch
		return requestSchema{6, []field{
			text().until(7), array(text(), list(i32())).until(7),
			array(text(), text().since(9), i32().since(9),
				array(text().until(9), uuid().since(10), list(i32()))).since(8),
			boolean().since(7),
		}}, true
	case 10: // FindCoordinator
		return requestSchema{3, []field{text().until(3), i8().since(1), list(text()).since(4)}}, true
	case 11: // JoinGroup
		return requestSchema{6, []field{
			text(), i32(), i32().since(1), text(), text().since(5), text(), array(text(), blob()), text().since(8),
		}}, true
	case 12: // Heartbeat
		return requestSchema{4, []field{text(), i32(), text(), text().since(3)}}, true
	case 13: // LeaveGroup
		return requestSchema{4, []field{text(), text().until(2), array(text(), text(), text().since(5)).since(3)}}, true
	case 14: // SyncGroup
		return requestSchema{4, []field{
			text(), i32(), text(), text().since(3), text().since(5), text().since(5), array(text(), blob()),
		}}, true
	case 15: // DescribeGroups
		return requestSchema{5, []field{list(text()), boolean().since(3)}}, true
	case 16: // ListGroups
		return requestSchema{3, []field{list(text()).since(4), list(text()).since(5)}}, true
	case 17: // SaslHandshake
		return requestSchema{maxVersion, []field{text()}}, true
	case 18: // ApiVersions
		return requestSchema{3, []field{text().since(3), text().since(3), text().since(5), i32().since(5)}}, true
	case 19: // CreateTopics
		return requestSchema{5, []field{
			array(text(), i32(), i16(), array(i32(), list(i32())), array(text(), text())),
			i32(), boolean().since(1),
		}}, true
	case 20: // DeleteTopics
		return requestSchema{4, []field{list(text()).until(5), array(text(), uuid()).since(6), i32()}}, true
	case 21: // DeleteRecords
		return requestSchema{2, []field{array(text(), array(i32(), i64())), i32()}}, true
	case 22: // InitProducerId
		return requestSchema{2, []field{text(), i32(), i64().since(3), i16().since(3)}}, true
	case 23: // OffsetForLeaderEpoch
		return requestSchema{4, []field{i32().since(3), array(text(), array(i32(), i32().since(2), i32()))}}, true
	case 24: // AddPartitionsToTxn
		return requestSchema{3, []field{text(), i64(), i16(), array(text(), list(i32()))}}, true
	case 25: // AddOffsetsToTxn
		return requestSchema{3, []field{text(), i64(), i16(), text()}}, true
	case 26: // EndTxn
		return requestSchema{3, []field{text(), i64(), i16(), boolean()}}, true
	case 27: // WriteTxnMarkers
		return requestSchema{1, []field{
			array(i64(), i16(), boolean(), array(text(), list(i32())), i32(), i8().since(2)),
		}}, true
	case 28: // TxnOffsetCommit
		return requestSchema{3, []field{
			text(), text(), i64(), i16(), i32().since(3), text().since(3), text().since(3),
			array(text().until(5), uuid().since(6), array(i32(), i64(), i32().since(2), text())),
		}}, true
	case 29: // DescribeAcls
		return requestSchema{2, []field{i8(), text(), i8().since(1), text(), text(), i8(), i8()}}, true
	case 30, 31: // CreateAcls, DeleteAcls
		return requestSchema{2, []field{array(i8(), text(), i8().since(1), text(), text(), i8(), i8())}}, true
	case 32: // DescribeConfigs
		return requestSchema{
			4, []field{array(i8(), text(), list(text())), boolean().since(1), boolean().since(3)},
		}, true
	case 33: // AlterConfigs
		return requestSchema{2, []field{array(i8(), text(), array(text(), text())), boolean()}}, true
	case 34: // AlterReplicaLogDirs
		return requestSchema{2, []field{array(text(), array(text(), list(i32())))}}, true
	case 35: // DescribeLogDirs
		return requestSchema{2, []field{array(text(), list(i32()))}}, true
	case 36: // SaslAuthenticate
		return requestSchema{2, []field{blob()}}, true
	case 37: // CreatePartitions
		return requestSchema{2, []field{array(text(), i32(), array(list(i32()))), i32(), boolean()}}, true
	case 38: // CreateDelegationToken
		return requestSchema{2, []field{text().since(3), text().since(3), array(text(), text()), i64()}}, true
	case 39, 40: // RenewDelegationToken, ExpireDelegationToken
		return requestSchema{2, []field{blob(), i64()}}, true
	case 41: // DescribeDelegationToken
		return requestSchema{2, []field{array(text(), text())}}, true
	case 42: // DeleteGroups
		return requestSchema{2, []field{list(text())}}, true
	case 43: // ElectLeaders
		return requestSchema{2, []field{i8().since(1), array(text(), list(i32())), i32()}}, true
	case 44: // IncrementalAlterConfigs
		return requestSchema{1, []field{array(i8(), text(), array(text(), i8(), text())), boolean()}}, true
	case 47: // OffsetDelete
		return requestSchema{maxVersion, []field{text(), array(text(), array(i32()))}}, true
	case 45: // AlterPartitionReassignments
		return requestSchema{0, []field{i32(), boolean().since(1), array(text(), array(i32(), list(i32())))}}, true
	case 46: // ListPartitionReassignments
		return requestSchema{0, []field{i32(), array(text(), list(i32()))}}, true
	case 48: // DescribeClientQuotas
		return requestSchema{1, []field{array(text(), i8(), text()), boolean()}}, true
	case 49: // AlterClientQuotas
		return requestSchema{1, []field{array(array(text(), text()), array(text(), i64(), boolean())), boolean()}}, true
	case 50: // DescribeUserScramCredentials
		return requestSchema{0, []field{array(text())}}, true
	case 51: // AlterUserScramCredentials
		return requestSchema{0, []field{array(text(), i8()), array(text(), i8(), i32(), blob(), blob())}}, true
	case 55: // DescribeQuorum
		return requestSchema{0, []field{array(text(), array(i32()))}}, true
	case 57: // UpdateFeatures
		return requestSchema{
			0, []field{i32(), array(text(), i16(), boolean().until(0), i8().since(1)), boolean().since(1)},
		}, true
	case 60: // DescribeCluster
		return requestSchema{0, []field{boolean(), i8().since(1), boolean().since(2)}}, true
	case 61: // DescribeProducers
		return requestSchema{0, []field{array(text(), list(i32()))}}, true
	case 65: // DescribeTransactions
		return requestSchema{0, []field{list(text())}}, true
	case 66: // ListTransactions
		return requestSchema{0, []field{list(text()), list(i64()), i64().since(1), text().since(2)}}, true
	case 68: // ConsumerGroupHeartbeat
		return requestSchema{0, []field{
			text(), text(), i32(), text(), text(), i32(), list(text()), text().since(1), text(),
			array(uuid(), list(i32())),
		}}, true
	case 69, 77: // ConsumerGroupDescribe, ShareGroupDescribe
		return requestSchema{0, []field{list(text()), boolean()}}, true
	case 74: // ListConfigResources
		return requestSchema{0, []field{list(i8()).since(1)}}, true
	case 75: // DescribeTopicPartitions
		return requestSchema{0, []field{array(text()), i32(), nullableStruct(text(), i32())}}, true
	case 76: // ShareGroupHeartbeat
		return requestSchema{0, []field{text(), text(), i32(), text(), list(text())}}, true
	case 78: // ShareFetch
		return requestSchema{0, []field{
			text(), text(), i32(), i32(), i32(), i32(), i32(), i32(), i8().since(2), boolean().since(2),
			array(uuid(), array(i32(), array(i64(), i64(), list(i8())))), array(uuid(), list(i32())),
		}}, true
	case 79: // ShareAcknowledge
		return requestSchema{0, []field{
			text(), text(), i32(), boolean().since(2), array(uuid(), array(i32(), array(i64(), i64(), list(i8())))),
		}}, true
	case 88: // StreamsGroupHeartbeat
		tasks, offsets := array(text(), list(i32())), array(text(), i32(), i64())
		topics := array(text(), i32(), i16(), array(text(), text()))
		subtopologies := array(text(), list(text()), list(text()), topics, list(text()), topics,
			array(list(i16()), list(i16()), list(i16())))
		return requestSchema{0, []field{
			text(), text(), i32(), i32(), text(), text(), i32(), nullableStruct(i32(), subtopologies), tasks, tasks, tasks,
			text(), nullableStruct(text(), i16()), array(text(), text()), offsets, offsets, boolean(),
		}}, true
	case 89: // StreamsGroupDescribe
		return requestSchema{0, []field{list(text()), boolean(), boolean().since(1)}}, true
	case 90: // DescribeShareGroupOffsets
		return requestSchema{0, []field{array(text(), array(text(), list(i32())))}}, true
	case 91: // AlterShareGroupOffsets
		return requestSchema{0, []field{text(), array(text(), array(i32(), i64()))}}, true
	case 92: // DeleteShareGroupOffsets
		return requestSchema{0, []field{text(), array(text())}}, true
	default:
		return requestSchema{}, false
	}
}
