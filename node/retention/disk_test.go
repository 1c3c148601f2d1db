package retention

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
)

func newYear() time.Time { return time.Date(2027, time.January, 1, 12, 0, 0, 0, time.UTC) }

func TestDiskMeter_GrowthSurvivesRestart(t *testing.T) {
	const size = 1 << 20
	dir := t.TempDir()
	data := make([]byte, size)
	_, _ = rand.Read(data)

	err := errors.Join(
		OpenDiskMeter(dir).Measure(newYear().Add(-day), false),
		OpenDiskMeter(dir).Measure(newYear(), true),
		os.WriteFile(filepath.Join(dir, "segment"), data, 0o600),
		os.Link(filepath.Join(dir, "segment"), filepath.Join(dir, "link")),
		os.Mkdir(filepath.Join(dir, datadir.DirRaft), 0o700),
		os.WriteFile(filepath.Join(dir, datadir.DirRaft, "log"), data, 0o600),
	)
	meter := OpenDiskMeter(dir)
	if err := errors.Join(err, meter.Measure(newYear().Add(day/4), true)); err != nil {
		t.Fatal(err)
	}

	if meter.Used()/size != 2 || *meter.growth/size != 4 {
		t.Errorf("after a linked MiB and one of Raft in six hours: used %d, growth %d; want 2 and 4 MiB",
			meter.Used(), *meter.growth)
	}
}

func TestDiskMeter_MeasuresGrowthOverOneWeek(t *testing.T) {
	meter := OpenDiskMeter(t.TempDir())
	var growth *int64
	for half := range int64(40) {
		// It grows for ten days, and is then cut once a day.
		growth, _ = meter.record(sample{newYear().Add(time.Duration(half) * day / 2), 1000 * min(half, 20+half%2)})
	}
	if *growth != 0 || len(meter.samples) != 15 {
		t.Errorf("got the growth %d from %d samples, want 0 from 15", *growth, len(meter.samples))
	}

	if growth, _ = meter.record(sample{newYear(), 0}); growth != nil || len(meter.samples) != 1 {
		t.Errorf("after the clock was set back, the samples are %v; want a new beginning", meter.samples)
	}
}

func TestDiskMeter_Forecast(t *testing.T) {
	for name, c := range map[string]struct {
		growth      int64
		growingDays int
		steady      int64
		fullOn      string
	}{
		"keeps all":       {1e6, 0, 0, "2027-01-11"},
		"prunes in time":  {1e6, 9, 14e6, ""},
		"prunes too late": {1e6, 11, 16e6, "2027-01-11"},
		"shrinks":         {-1e6, 0, 0, ""},
		"a byte a day":    {1, 0, 0, ""},
	} {
		disk := wire.DiskStatus{FreeBytes: 12e6, MinBytes: 2e6}
		(&DiskMeter{used: 5e6, growth: &c.growth}).Forecast(&disk, newYear(), c.growingDays)
		if disk.SteadyBytes != c.steady || disk.FullOn != c.fullOn {
			t.Errorf("%s: got %+v, want %d and %q", name, disk, c.steady, c.fullOn)
		}
	}
}

// FuzzSamples checks that no content of the meter's file stops a node, or makes the file grow by more than a sample.
func FuzzSamples(f *testing.F) {
	f.Add([]byte(`[{"at":"2027-01-01T11:00:00Z","bytes":-9223372036854775808},{}]`))
	f.Add([]byte(`[{"at":`))
	f.Fuzz(func(t *testing.T, text []byte) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, datadir.FileDisk), text, 0o600); err != nil {
			t.Fatal(err)
		}

		meter := OpenDiskMeter(dir)
		before := len(meter.samples)
		_ = meter.Measure(newYear(), true) // not every time that can be read can be written
		meter.Forecast(&wire.DiskStatus{FreeBytes: 1 << 40}, newYear(), 1)
		if got := len(meter.samples); got == 0 || got > before+1 {
			t.Errorf("%d samples became %d", before, got)
		}
	})
}
