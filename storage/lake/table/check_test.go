package table

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	ice "github.com/apache/iceberg-go/table"

	"github.com/bizra/bizra/test/kit/check"
)

// A victim is a table with one file, which has the indexes 1000 to 1002.
type victim struct {
	*testing.T
	*Table
	file iceberg.DataFile
}

func newVictim(t *testing.T) victim {
	table := check.Must(newDirLake(t).Create(t.Context(), name, schema, map[string]string{
		"size":                 "1000",
		ice.WriteDeleteModeKey: ice.WriteModeMergeOnRead,
	}))
	check.NoError(t, appendRows(t.Context(), table, 1, 1, 1))
	return victim{t, table, check.Must(table.plan(t.Context()))[0].File}
}

func (v victim) replace(file, old, with string) {
	content := check.Must(os.ReadFile(file))
	if !bytes.Contains(content, []byte(old)) {
		v.Fatalf("%s does not contain %q", file, old)
	}
	check.NoError(v.T, os.WriteFile(file, bytes.ReplaceAll(content, []byte(old), []byte(with)), 0o600))
}

func (v victim) edit(old, with string) { v.replace(v.ice.MetadataLocation(), old, with) }

// describe replaces the file's entry in the manifest.
func (v victim) describe(days int, rows, longer int64, change func(*iceberg.DataFileBuilder)) {
	day := v.file.Partition()[iceberg.PartitionDataIDStart].(iceberg.Date) + iceberg.Date(days)
	b := check.Must(iceberg.NewDataFileBuilder(v.ice.Spec(), iceberg.EntryContentData, v.file.FilePath(), iceberg.ParquetFile,
		map[int]any{iceberg.PartitionDataIDStart: day}, map[int]string{iceberg.PartitionDataIDStart: "date"}, nil, rows, v.file.FileSizeBytes()+longer))
	change(b)
	tx := v.ice.NewTransaction()
	check.NoError(v.T, tx.Delete(v.Context(), iceberg.AlwaysTrue{}, nil))
	check.NoError(v.T, tx.AddDataFiles(v.Context(), []iceberg.DataFile{b.Build()}, nil, ice.WithoutDuplicateCheck()))
	check.Must(tx.Commit(v.Context()))
}

// list replaces the manifest's entry in the list.
func (v victim) list(rows, longer int64, day string) {
	s := v.ice.CurrentSnapshot()
	m := check.Must(s.Manifests(check.Must(v.ice.FS(v.Context()))))[0]
	b := iceberg.NewManifestFile(2, m.FilePath(), m.Length()+longer, m.PartitionSpecID(), s.SnapshotID).SequenceNum(1, 1).AddedFiles(1).AddedRows(rows)
	if day != "" {
		b.Partitions([]iceberg.FieldSummary{{LowerBound: new([]byte(day)), UpperBound: new([]byte(day))}})
	}

	var list bytes.Buffer
	check.NoError(v.T, iceberg.WriteManifestList(2, &list, s.SnapshotID, nil, &s.SequenceNumber, 0, []iceberg.ManifestFile{
		b.Build(),
	}))
	check.NoError(v.T, os.WriteFile(s.ManifestList, list.Bytes(), 0o600))
}

func long(n uint64) []byte { return binary.LittleEndian.AppendUint64(nil, n) }

func TestCheck_RejectsMisleadingMetadata(t *testing.T) {
	type builder = *iceberg.DataFileBuilder
	same := func(builder) {}
	entry := func(change func(builder)) func(victim) { return func(v victim) { v.describe(0, 3, 0, change) } }
	for attack, c := range map[string]struct {
		do   func(victim)
		says string // "" if the table is honest
	}{
		"none":           {func(victim) {}, ""},
		"true entry":     {entry(same), ""},
		"true list":      {func(v victim) { v.list(3, 0, "") }, ""},
		"narrow bound":   {entry(func(b builder) { b.LowerBoundValues(map[int][]byte{1: long(1001)}) }), "column idx"},
		"wide bound":     {entry(func(b builder) { b.UpperBoundValues(map[int][]byte{1: long(1003)}) }), "column idx"},
		"nulls":          {entry(func(b builder) { b.NullValueCounts(map[int]int64{3: 0}) }), "column effects"},
		"offsets":        {entry(func(b builder) { b.SplitOffsets([]int64{400}) }), "offsets"},
		"partition":      {func(v victim) { v.describe(1, 3, 0, same) }, "partition of"},
		"rows":           {func(v victim) { v.describe(0, 2, 0, same) }, "row count"},
		"length":         {func(v victim) { v.describe(0, 3, -1, same) }, "length"},
		"rows in list":   {func(v victim) { v.list(2, 0, "") }, "row count"},
		"length in list": {func(v victim) { v.list(3, -1, "") }, "length"},
		"days in list":   {func(v victim) { v.list(3, 0, "\x05\x00\x00\x00") }, "partition of"},
		"footer": {
			func(v victim) { v.replace(v.file.FilePath(), "\x08"+string(long(1002)), "\x08"+string(long(1001))) },
			"statistics in",
		},
		"avro": {
			func(v victim) { v.replace(v.ice.CurrentSnapshot().ManifestList, `"field-id":512`, `"field-id":999`) },
			"do not match the Iceberg format",
		},
		"transform": {func(v victim) { v.edit(`"day"`, `"hour"`) }, "partitioning"},
		"key twice": {
			func(v victim) { v.edit(`"manifest-list"`, `"manifest-list":"x","manifest-list"`) }, "duplicated",
		},
		"key in capitals": {func(v victim) { v.edit(`"current-snapshot-id"`, `"Current-Snapshot-Id"`) }, "wrong case"},
		"huge": {
			func(v victim) { check.NoError(v.T, os.Truncate(v.ice.MetadataLocation(), metadataBytesMax+1)) },
			"exceeds the limit",
		},
		"outside": {func(v victim) { v.edit(`/metadata/snap-`, `/../a/metadata/snap-`) }, "outside"},
		"link": {
			func(v victim) { check.NoError(v.T, os.Symlink("/dev/zero", v.Location()+"/metadata/v9.metadata.json")) }, "link",
		},
		"delete file": {func(v victim) {
			check.Must(v.ice.Delete(v.Context(), iceberg.EqualTo(iceberg.Reference("idx"), int64(1001)), nil))
		}, "delete file"},
	} {
		t.Run(attack, func(t *testing.T) {
			v := newVictim(t)
			c.do(v)
			table, err := v.lake.Load(t.Context(), name, schema)
			if err == nil {
				err = table.Check(t.Context())
			}
			if c.says == "" {
				check.NoError(t, err)
			} else if !errors.Is(err, ErrMisleading) || !strings.Contains(strings.ReplaceAll(err.Error(), v.Location(), ""), c.says) {
				t.Errorf("got %v, want ErrMisleading with %q", err, c.says)
			}
		})
	}
}

func TestCheckLocation_EnginesFindSameVersion(t *testing.T) {
	ctx, v := t.Context(), newVictim(t)
	dir := v.Location() + "/metadata/"
	for _, twin := range []string{"v02.metadata.json", "v2.gz.metadata.json"} {
		check.NoError(t, os.WriteFile(dir+twin, nil, 0o600))
	}

	loaded := check.Must(v.lake.Load(ctx, name, schema))
	check.NoError(t, appendRows(ctx, v.Table, 1))
	check.NoError(t, loaded.CheckLocation(ctx, false))
	synctest.Test(t, func(t *testing.T) {
		point := func(hint string) { check.NoError(t, os.WriteFile(dir+"version-hint.text", []byte(hint), 0o600)) }
		for _, hint := range []string{"4", "x", "02", "", "1"} {
			point(hint)
			if loaded.CheckLocation(t.Context(), false) == nil {
				t.Errorf("the hint %q passes for the versions 2 and 3", hint)
			}
		}
		time.AfterFunc(time.Second+hintPause/2, func() { point("2") }) // as an export that has just committed
		check.NoError(t, loaded.CheckLocation(t.Context(), false))
	})

	whole := check.Must(v.lake.Create(ctx, name, schema, nil))
	v.replace(whole.ice.MetadataLocation(), v.Location(), "/elsewhere")
	if moved := check.Must(v.lake.Load(ctx, name, schema)); moved.CheckLocation(ctx, false) == nil || moved.CheckLocation(ctx, true) != nil {
		t.Error("a table that names files elsewhere must pass only as a moved one")
	}

	check.NoError(t, os.WriteFile(dir+"v4.metadata.json.gz", nil, 0o600))
	if _, err := v.lake.Load(ctx, name, schema); err == nil {
		t.Error("a newer version that Spark would read was ignored")
	}
}

func TestAppend_ChangesNothingOutsideTable(t *testing.T) {
	for attack, do := range map[string]func(v victim, outside string){
		"old version": func(v victim, outside string) {
			v.edit(v.Location()+"/metadata/v1.metadata.json", outside+"/precious")
			v.edit(fmt.Sprintf(`-max":"%d"`, versionsKept), `-max":"1"`)
		},
		"property": func(v victim, outside string) {
			v.edit(`"size":`, fmt.Sprintf(`%q:%q,"size":`, ice.WriteMetadataPathKey, outside))
		},
		"link": func(v victim, outside string) {
			check.NoError(v.T, errors.Join(os.RemoveAll(filepath.Dir(v.file.FilePath())), os.Symlink(outside, filepath.Dir(v.file.FilePath()))))
		},
	} {
		v, outside := newVictim(t), t.TempDir()
		check.NoError(t, os.WriteFile(outside+"/precious", nil, 0o600))
		do(v, outside)
		err := appendRows(t.Context(), check.Must(v.lake.Create(t.Context(), name, schema, nil)), 1)
		if count(outside, "") != 1 || count(outside, "precious") != 1 {
			t.Errorf("%s: an append changed another directory, and returned %v", attack, err)
		}
	}
}

func TestAppend_WritesValidBoundsForLongStrings(t *testing.T) {
	schema := arrow.NewSchema(append(schema.Fields()[:2], arrow.Field{Name: "tool", Type: arrow.BinaryTypes.String}), nil)
	table := check.Must(newDirLake(t).Create(t.Context(), name, schema, map[string]string{ice.ParquetRowGroupLimitKey: "2"}))
	long := strings.Repeat("x", 5000)
	check.NoError(t, table.Append(t.Context(), func(yield func(arrow.RecordBatch, error) bool) {
		b := array.NewRecordBuilder(memory.DefaultAllocator, schema)
		for _, tool := range []string{"m", "n", "a" + long, "z" + long, "b" + long, "m", "m", "y" + long} {
			b.Field(0).AppendEmptyValue()
			b.Field(1).AppendEmptyValue()
			b.Field(2).(*array.StringBuilder).Append(tool)
		}
		yield(b.NewRecordBatch(), nil)
	}, nil))

	check.NoError(t, table.Check(t.Context()))
}

func TestCreate_RejectsPathThatNeedsEscaping(t *testing.T) {
	for _, path := range []string{"my lake", "a#b", "a?b", "100%", "bücher"} {
		dir := t.TempDir()
		_, err := check.Must(Open(t.Context(), dir+"/"+path, nil)).Create(t.Context(), name, schema, nil)
		if err == nil || !strings.Contains(err.Error(), "use an ASCII path") || count(dir, "") != 0 {
			t.Errorf("a lake in %q: %v, want a refusal and no file", path, err)
		}
		check.NoError(t, errors.Join(os.Mkdir(dir+"/"+path, 0o700), os.Symlink(path, dir+"/link"))) // as the error advises
		table := reopenAndCheck(t, check.Must(Open(t.Context(), dir+"/link", nil)))
		check.NoError(t, appendRows(t.Context(), table, 1))
		check.NoError(t, errors.Join(table.CheckLocation(t.Context(), false), table.Check(t.Context())))
	}
}

// FuzzMetadata checks that JSON with a repeated key never passes, and that no schema or bound causes a panic.
func FuzzMetadata(f *testing.F) {
	f.Add([]byte(`{"fields":[{"name":"status","field-id":0,"type":["null",{"items":1}]}]}`), long(1))
	f.Fuzz(func(t *testing.T, text, bound []byte) {
		(&span{kind: arrow.FLOAT64, low: long(1), high: long(2)}).within(bound, text)
		var value any
		if json.Unmarshal(text, &value) != nil {
			return
		}
		standard(value, strings.Fields(avroFields))
		if plainKeys(json.NewDecoder(strings.NewReader(fmt.Sprintf(`{"a":%s,"a":0}`, text))), false) == nil {
			t.Errorf("a key is repeated after %s, but the text passes", text)
		}
	})
}
