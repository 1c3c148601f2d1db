package pebblestore

const SegmentsOpenMax = segmentsOpenMax

// WithSegments sets the size of the files of series.
func (o Options) WithSegments(bytes int64) Options { o.test.segmentBytes = bytes; return o }

// WithWAL turns on Pebble's own log. After a crash, it may refer to records that the files of series have lost.
func (o Options) WithWAL() Options { o.test.withWAL = true; return o }

// WithoutSync does not sync the files of series before Pebble writes a table. After a crash, the table may then refer
// to lost records.
func (o Options) WithoutSync() Options { o.test.withoutSync = true; return o }
