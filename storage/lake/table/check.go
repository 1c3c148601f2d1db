package table

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	ice "github.com/apache/iceberg-go/table"
	"github.com/twmb/avro/ocf"
)

const (
	dayMicros = 86_400_000_000
	// avroFields has the names and IDs of the fields of manifests and their lists, from Iceberg's specification.
	avroFields = `status=0 snapshot_id=1 data_file=2 sequence_number=3 file_sequence_number=4 file_path=100
		file_format=101 partition=102 record_count=103 file_size_in_bytes=104 column_sizes=108 value_counts=109
		null_value_counts=110 distinct_counts=111 key=117 value=118 key=119 value=120 key=121 value=122 key=123
		value=124 lower_bounds=125 key=126 value=127 upper_bounds=128 key=129 value=130 key_metadata=131
		split_offsets=132 content=134 equality_ids=135 nan_value_counts=137 key=138 value=139 sort_order_id=140
		referenced_data_file=143 manifest_path=500 manifest_length=501 partition_spec_id=502 added_snapshot_id=503
		added_files_count=504 existing_files_count=505 deleted_files_count=506 partitions=507 contains_null=509
		lower_bound=510 upper_bound=511 added_rows_count=512 existing_rows_count=513 deleted_rows_count=514
		sequence_number=515 min_sequence_number=516 content=517 contains_nan=518 key_metadata=519`
)

func misleading(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrMisleading}, args...)...)
}

// Check compares the rows with everything that lets an engine skip them or return a result without them: counts,
// bounds, partitions and lengths. It refuses what engines read in different ways and Append never writes, such as
// delete files. Such errors wrap ErrMisleading.
func (t *Table) Check(ctx context.Context) (err error) {
	defer t.lake.explain(&err, "check "+t.Location())

	m := t.ice.Metadata()
	spec := t.ice.Spec()
	plain := m.Version() == 2 && len(m.Schemas()) == 1 && len(m.PartitionSpecs()) == 1 && spec.NumFields() == 1
	byDay := plain && spec.Field(0).Transform.String() == "day"
	if !byDay || spec.Field(0).SourceID() != t.ice.Schema().Field(t.clock).ID {
		return misleading("its format, schema or partitioning was changed")
	}

	store, err := t.ice.FS(ctx)
	if err != nil || t.ice.CurrentSnapshot() == nil {
		return err
	}

	manifests, err := t.ice.CurrentSnapshot().Manifests(store)
	if err == nil {
		err = t.checkAvro(store, t.ice.CurrentSnapshot().ManifestList)
	}

	for i := 0; i < len(manifests) && err == nil; i++ {
		err = t.checkManifest(ctx, store, manifests[i])
	}
	return err
}

// checkAvro checks the schema of a manifest or a list. The library finds a field by its name, and engines by its ID.
func (t *Table) checkAvro(store iceio.IO, name string) error {
	in, err := store.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()

	r, err := ocf.NewReader(in)
	if err != nil {
		return err
	}
	defer r.Close()

	var schema any
	text := r.Metadata()["avro.schema"]
	spec := t.ice.Spec()
	if err := json.Unmarshal(text, &schema); err != nil {
		return err
	}
	partitionField := fmt.Sprint(spec.Field(0).Name, "=", spec.Field(0).FieldID)
	if !standard(schema, append(strings.Fields(avroFields), partitionField)) {
		return misleading("the fields of %q do not match the Iceberg format", name)
	}
	return plainKeys(json.NewDecoder(bytes.NewReader(bytes.ToLower(text))), false)
}

// standard reports whether every field in a part of an Avro schema is known.
func standard(part any, known []string) bool {
	inner, _ := part.([]any)
	if object, ok := part.(map[string]any); ok {
		inner, _ = object["fields"].([]any)
		for _, f := range inner {
			field, _ := f.(map[string]any)
			if !slices.Contains(known, fmt.Sprint(field["name"], "=", field["field-id"])) {
				return false
			}
		}
		inner = append(inner, object["type"], object["items"])
	}

	return !slices.ContainsFunc(inner, func(part any) bool { return !standard(part, known) })
}

// openWhole opens a file. An engine reads only as much of it as the metadata says.
func openWhole(store iceio.IO, name string, length int64) (iceio.File, error) {
	f, err := store.Open(name)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || info.Size() != length {
		return nil, errors.Join(cmp.Or(err, misleading("the recorded length of %q is incorrect", name)), f.Close())
	}
	return f, nil
}

// checkManifest checks a manifest's data files, and what it says about their partitions and rows. A false statement
// gives an error that matches [ErrMisleading].
func (t *Table) checkManifest(ctx context.Context, store iceio.IO, manifest iceberg.ManifestFile) error {
	in, err := openWhole(store, manifest.FilePath(), manifest.Length())
	if err != nil {
		return err
	}
	if err := errors.Join(in.Close(), t.checkAvro(store, manifest.FilePath())); err != nil {
		return err
	}

	rows := manifest.AddedRows() + manifest.ExistingRows()
	spec := t.ice.Spec()
	for entry, err := range manifest.Entries(store, true) {
		if err != nil {
			return err
		}

		f := entry.DataFile()
		if manifest.ManifestContent() != iceberg.ManifestContentData || f.ContentType() != iceberg.EntryContentData {
			return misleading("it contains the delete file %q", f.FilePath())
		}

		times, err := t.checkFile(ctx, store, f)
		if err != nil {
			return err
		}

		// Engines skip files by their partition. So all rows must be of one day, which both the file's entry and the
		// manifest's bounds must state.
		day := number(times.low) / dayMicros
		stated := f.Partition()[spec.Field(0).FieldID]
		outside := func(s iceberg.FieldSummary) bool {
			low := *cmp.Or(s.LowerBound, new([]byte))
			high := *cmp.Or(s.UpperBound, new([]byte))
			return len(low) != 4 || len(high) != 4 || day < number(low) || day > number(high)
		}
		wrongDay := day != number(times.high)/dayMicros || fmt.Sprintf("%d", stated) != fmt.Sprint(day)
		if wrongDay || slices.ContainsFunc(manifest.Partitions(), outside) {
			return misleading("the partition of %q is incorrect", f.FilePath())
		}
		rows -= f.Count()
	}

	if rows != 0 {
		return misleading("the row count in %q is incorrect", manifest.FilePath())
	}
	return nil
}

// checkFile compares a data file with its manifest's entry and its own footer. It returns the span of its times.
func (t *Table) checkFile(ctx context.Context, store iceio.IO, dataFile iceberg.DataFile) (times span, err error) {
	in, err := openWhole(store, dataFile.FilePath(), dataFile.FileSizeBytes())
	if err != nil {
		return times, err
	}
	defer in.Close()

	parquet, err := file.NewParquetReader(in)
	if err != nil {
		return times, err
	}

	footer := parquet.MetaData()
	fields := t.ice.Schema().Fields()
	if !layoutFits(footer, fields, dataFile.SplitOffsets()) {
		return times, misleading("the columns or offsets of %q do not match the table", dataFile.FilePath())
	}

	whole := make([]span, len(fields))
	group := make([]span, len(fields))
	groups := 0
	fits := true
	for batch, err := range t.read(ctx, []ice.FileScanTask{{File: dataFile}}) {
		if err != nil {
			return times, err
		}

		for i := range int(batch.NumRows()) {
			addRow(group, batch, i)
			addRow(whole, batch, i)

			// At the end of a row group, its statistics in the footer are compared with the rows that were read.
			if groups < len(footer.RowGroups) && group[0].count == footer.RowGroups[groups].NumRows {
				fits = fits && groupFits(footer, groups, group)
				groups++
				clear(group)
			}
		}

		batch.Release()
	}

	n := whole[0].count
	wrongGroups := groups != len(footer.RowGroups) || group[0].count != 0
	wrongRows := n == 0 || n != footer.NumRows || n != dataFile.Count()
	if !fits || wrongGroups || wrongRows {
		return times, misleading("the row count or statistics in %q are incorrect", dataFile.FilePath())
	}

	if err := checkColumnStatistics(dataFile, fields, whole); err != nil {
		return times, err
	}

	return whole[t.clock], nil
}

// addRow adds the values in row i of a batch to the spans of their columns.
func addRow(spans []span, batch arrow.RecordBatch, i int) {
	for c, column := range batch.Columns() {
		spans[c].add(column, i)
	}
}

// layoutFits reports whether a file has the table's columns in their order, and sorted offsets from its start.
func layoutFits(footer *metadata.FileMetaData, fields []iceberg.NestedField, offsets []int64) bool {
	fits := footer.Schema.NumColumns() == len(fields) && footer.Schema.Root().NumFields() == len(fields)
	for c := 0; c < len(fields) && fits; c++ {
		fits = int(footer.Schema.Root().Field(c).FieldID()) == fields[c].ID
	}

	wrongStart := len(offsets) > 0 && offsets[0] != int64(len("PAR1"))
	return fits && slices.IsSorted(offsets) && !wrongStart
}

// checkColumnStatistics compares what the manifest says about a file's columns with the values that were read.
func checkColumnStatistics(dataFile iceberg.DataFile, fields []iceberg.NestedField, columns []span) error {
	for c, s := range columns {
		id := fields[c].ID
		agrees := func(counts map[int]int64, want int64) bool {
			n, stated := counts[id]
			return !stated || n == want
		}

		boundsFit := s.within(dataFile.LowerBoundValues()[id], dataFile.UpperBoundValues()[id])
		countsFit := agrees(dataFile.ValueCounts(), s.count) && agrees(dataFile.NullValueCounts(), s.nulls)
		if !boundsFit || !countsFit || !agrees(dataFile.NaNValueCounts(), 0) {
			return misleading("the statistics of column %s for %q are incorrect",
				fields[c].Name, dataFile.FilePath())
		}
	}

	return nil
}

// groupFits reports whether the statistics of a row group are true. Those of a list describe its elements, and are left
// out.
func groupFits(footer *metadata.FileMetaData, group int, columns []span) bool {
	chunks := footer.RowGroups[group].Columns
	for c, s := range columns {
		// An engine may skip rows by a Bloom filter, whose contents are not checked here. With a false one, engines
		// would read different rows, so any filter is refused.
		if len(chunks) != len(columns) || chunks[c].MetaData == nil || chunks[c].MetaData.BloomFilterOffset != nil {
			return false
		}
		says := chunks[c].MetaData.Statistics
		if says == nil || s.kind == arrow.LIST {
			continue
		}

		wrongNulls := says.NullCount != nil && *says.NullCount != s.nulls
		wrongCounts := chunks[c].MetaData.NumValues != s.count || wrongNulls
		if wrongCounts || !s.within(says.Min, says.Max) || !s.within(says.MinValue, says.MaxValue) {
			return false
		}
	}

	return true
}

// A span has the true statistics of a column of strings, lists or 8-byte numbers.
type span struct {
	kind         arrow.Type
	count, nulls int64
	low, high    []byte // as Parquet and Iceberg encode them; nil if there is no value
}

func (s *span) add(column arrow.Array, i int) {
	s.kind = column.DataType().ID()
	var value []byte
	switch s.count++; {
	case column.IsNull(i):
		s.nulls++
		return
	case s.kind == arrow.LIST:
		return
	case s.kind == arrow.STRING:
		value = []byte(column.ValueStr(i))
	default:
		value = column.Data().Buffers()[1].Bytes()[8*(column.Data().Offset()+i):][:8]
	}

	if s.low == nil || s.compare(value, s.low) < 0 {
		s.low = append([]byte{}, value...)
	}
	if s.high == nil || s.compare(value, s.high) > 0 {
		s.high = append([]byte{}, value...)
	}
}

// number decodes a signed number of 4 or 8 bytes.
//
//nolint:gosec // the conversions restore the sign
func number(b []byte) int64 {
	if len(b) == 4 {
		return int64(int32(binary.LittleEndian.Uint32(b)))
	}
	return int64(binary.LittleEndian.Uint64(b))
}

func (s *span) compare(a, b []byte) int {
	switch s.kind {
	case arrow.STRING:
		return bytes.Compare(a, b)
	case arrow.FLOAT64:
		return cmp.Compare(math.Float64frombits(binary.LittleEndian.Uint64(a)),
			math.Float64frombits(binary.LittleEndian.Uint64(b)))
	default:
		return cmp.Compare(number(a), number(b))
	}
}

// within reports whether the bounds that are given are true. Those of strings may be cut short. Those of numbers must
// be exact, because engines compute min and max from them.
func (s *span) within(low, high []byte) bool {
	fits := func(bound, value []byte, outward int) bool {
		wrongWidth := s.kind != arrow.STRING && len(bound) != len(value)
		if bound == nil || value == nil || wrongWidth {
			return bound == nil
		}
		order := s.compare(bound, value)
		looseStringBound := order == outward && s.kind == arrow.STRING
		return order == 0 || looseStringBound
	}
	return fits(low, s.low, -1) && fits(high, s.high, 1)
}
