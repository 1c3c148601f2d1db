package backup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestRepeat_StopsOnInitialOrPermanentFailure checks which failures end a series of backups.
func TestRepeat_StopsOnInitialOrPermanentFailure(t *testing.T) {
	transient := errors.New("the node is down")
	for name, c := range map[string]struct {
		results  []error // of the runs; the context ends after the last one
		want     error
		reported int
	}{
		"the first fails":         {[]error{transient}, transient, 0},
		"the first is incomplete": {[]error{ErrIncomplete, nil}, nil, 0},
		"later ones fail":         {[]error{nil, transient, ErrIncomplete, nil}, nil, 2},
		"the backup is damaged":   {[]error{nil, ErrDamaged}, ErrDamaged, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(len(c.results))*time.Minute-time.Second)
			defer cancel()
			runs, reported := 0, 0
			err := Repeat(ctx, time.Minute, func() error { runs++; return c.results[runs-1] }, func(error) {
				reported++
			})
			if !errors.Is(err, c.want) || runs != len(c.results) || reported != c.reported {
				t.Errorf("%s: %v after %d runs and %d reports, want %v, %d and %d",
					name, err, runs, reported, c.want, len(c.results), c.reported)
			}
		})
	}
}
