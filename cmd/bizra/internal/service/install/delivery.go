package install

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	deliverySlow  = 10 * time.Second // a record usually leaves within a second
	deliveryStuck = 24 * time.Hour   // a workstation may be offline for a journey
)

// CheckDelivery checks whether the records of this machine reach their region.
func (s *Status) CheckDelivery(now time.Time) wire.Finding {
	finding := func(code string, severity wire.Severity, text, advice string) wire.Finding {
		text = strings.ReplaceAll(text, "\n", "; ")
		return wire.Finding{Code: code, Severity: severity, Subject: "records", Text: text, Advice: advice}
	}

	var waited time.Duration
	var why string
	if s.OldestUnsent != nil {
		why = s.OldestUnsent.Problem
		if at, err := time.Parse(time.RFC3339, s.OldestUnsent.At); err == nil {
			waited = now.Sub(at)
		}
	}

	waiting := format.Count(s.Unsent, "record is pending", "records are pending")
	late := wire.SeverityWarning
	if waited > deliveryStuck {
		late = wire.SeverityFault
	}

	switch {
	case s.Stopped && s.Unsent == 0:
		return finding("", wire.SeverityOK, "none pending; the service was stopped by `bizra down`", "")
	case s.PID == 0:
		return finding("service-stopped", late, waiting+", and the service is not running", "run `bizra up`")
	case len(s.Denied) > 0:
		agent := slices.Min(slices.Collect(maps.Keys(s.Denied)))
		return finding("calls-denied", wire.SeverityFault,
			"all calls by "+agent+" are denied, because "+s.Denied[agent],
			"this will not resolve on its own; run `bizra status` to list all affected agents")
	case s.Problem != "" && s.Joined:
		return finding("region-unreachable", late,
			waiting+", and region "+s.Region+" is not accepting records: "+s.Problem,
			"no records are lost; check this machine's network or VPN, then contact the region's operators")
	case s.Problem != "":
		return finding("service-unreachable", late,
			waiting+", and the service is not accepting records: "+s.Problem, "run `"+s.LogCommand+"`")
	case s.ErasureFailure != "":
		return finding("erasure-failed", wire.SeverityFault,
			"texts that region "+s.Region+" has erased may remain on this machine: "+s.ErasureFailure,
			"fix the cause; the service tries again each minute")
	case waited > deliverySlow:
		return finding("delivery-slow", late,
			waiting+", the oldest for "+format.Duration(waited)+": "+cmp.Or(why, "delivery is slow"),
			"no records are lost, and the region is responding; check again later to see if the backlog is shrinking")
	case len(s.OpenBreakers) > 0:
		agent := s.OpenBreakers[0]
		return finding("breaker-open", wire.SeverityWarning,
			"delivered to region "+s.Region+", which has opened the circuit breaker for "+agent,
			"review its denied calls with `bizra log`, then run `bizra agent reset "+format.Shell(agent)+"`")
	default:
		return finding("", wire.SeverityOK, "delivered to region "+s.Region, "")
	}
}
