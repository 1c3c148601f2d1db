package retention

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	day = 24 * time.Hour

	sampleInterval  = time.Hour
	growthSpanMin   = 10 * time.Minute
	growthSpan      = 7 * day // whole days cancel the daily cut, and a week cancels the weekend
	forecastDaysMax = 36_500
	blockBytes      = 512 // the unit of st_blocks
)

// DiskMeter measures the size of a data directory and its growth. It keeps a week of samples in the data directory, so
// a restart loses none. It is safe for concurrent use, but only one goroutine may call Measure.
type DiskMeter struct {
	dir     string
	samples []sample // oldest first; owned by Measure

	mu     sync.Mutex
	used   int64
	growth *int64
}

// sample is the size of a data directory without Raft's log, which grows and shrinks within a limit of its own.
type sample struct {
	At    time.Time `json:"at"`
	Bytes int64     `json:"bytes"`
}

// OpenDiskMeter returns the meter of a data directory. If the earlier samples cannot be read, it starts without them.
func OpenDiskMeter(dir string) *DiskMeter {
	meter := &DiskMeter{dir: dir}
	text, err := os.ReadFile(filepath.Join(dir, datadir.FileDisk)) //nolint:gosec // in the data directory
	if err != nil || json.Unmarshal(text, &meter.samples) != nil {
		meter.samples = nil
	}
	return meter
}

// Measure adds up the data directory's files. Growth counts only if the node is ready, because one that catches up
// writes months in minutes. An error means that the samples were not saved.
func (m *DiskMeter) Measure(now time.Time, ready bool) (err error) {
	used := dirBytes(m.dir)

	var growth *int64
	if ready {
		growth, err = m.record(sample{now.Round(0), used - dirBytes(filepath.Join(m.dir, datadir.DirRaft))})
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.used = used
	if ready {
		m.growth = growth
	}
	return err
}

// record keeps a sample if one is due. It returns the growth in bytes a day, or nil if it is too early to say.
func (m *DiskMeter) record(now sample) (growth *int64, err error) {
	// A clock that was set back leaves samples in the future.
	m.samples = slices.DeleteFunc(m.samples, func(s sample) bool { return s.At.After(now.At) })
	for len(m.samples) > 1 && now.At.Sub(m.samples[1].At) >= growthSpan {
		m.samples = m.samples[1:]
	}

	if len(m.samples) == 0 || now.At.Sub(m.samples[len(m.samples)-1].At) >= sampleInterval {
		m.samples = append(m.samples, now)
		err = m.save()
	}

	oldest := m.samples[0]
	if span := now.At.Sub(oldest.At); span >= growthSpanMin {
		growth = new(int64(float64(now.Bytes-oldest.Bytes) * (float64(day) / float64(span))))
	}
	return growth, err
}

func (m *DiskMeter) save() error {
	text, err := json.Marshal(m.samples)
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(m.dir, datadir.FileDisk), text)
}

// Used returns the bytes of the data directory at the last measurement.
func (m *DiskMeter) Used() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.used
}

// Forecast adds use, growth and their consequences to a status that has the free space. growingDays is
// [Progress.GrowingDays].
func (m *DiskMeter) Forecast(disk *wire.DiskStatus, now time.Time, growingDays int) {
	m.mu.Lock()
	defer m.mu.Unlock()

	disk.UsedBytes = m.used
	disk.GrowthBytes = m.growth
	if m.growth == nil || *m.growth <= 0 {
		return
	}

	growth := *m.growth
	daysLeft := float64(max(0, disk.FreeBytes-max(0, disk.MinBytes))) / float64(growth)
	if growingDays > 0 {
		disk.SteadyBytes = m.used + growth*int64(growingDays)
	}

	prunesInTime := growingDays > 0 && float64(growingDays) < daysLeft
	if !prunesInTime && daysLeft <= forecastDaysMax {
		disk.FullOn = now.Add(time.Duration(daysLeft * float64(day))).UTC().Format(time.DateOnly)
	}
}

// dirBytes returns the space that the files in a directory take. It skips those that vanish meanwhile.
func dirBytes(dir string) (sum int64) {
	_ = fs.WalkDir(os.DirFS(dir), ".", func(_ string, file fs.DirEntry, err error) error {
		if err == nil && file.Type().IsRegular() {
			sum += fileBytes(file)
		}
		return nil
	})
	return sum
}

// fileBytes divides a file's space among its names, because a Raft snapshot links to the files of the store.
func fileBytes(file fs.DirEntry) int64 {
	info, err := file.Info()
	if err != nil {
		return 0
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Nlink > 0 {
		return stat.Blocks * blockBytes / int64(stat.Nlink) //nolint:gosec // a file has few names
	}
	return info.Size()
}
