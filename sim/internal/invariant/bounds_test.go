package invariant

import "testing"

// A leak of certificates must show in a long run, so their allowance stops growing once gossip's caches are full.
func TestHeapBytesAllowed_GrowsUntilCertificateCachesAreFull(t *testing.T) {
	const (
		regions = 10
		nodes   = 1000
		full    = regions * CertificatesCached
	)
	baseline := resourceUsage{certificates: 7}

	for _, c := range []struct{ formed, wantCached int64 }{
		{0, regions},
		{25, regions + 25},
		{full - regions, full},
		{full - regions + 1, full},
		{100 * full, full},
	} {
		now := resourceUsage{certificates: baseline.certificates + c.formed}

		got := heapBytesAllowed(baseline, now, regions, nodes)
		want := heapSlackBytes + c.wantCached*nodes*certificateBytes
		if got != want {
			t.Errorf("after %d certificates, the heap may have %d bytes, want %d", c.formed, got, want)
		}
	}
}

func TestHeapBytesAllowed_IncludesRaftBuffers(t *testing.T) {
	alone := heapBytesAllowed(resourceUsage{}, resourceUsage{}, 13, 130)
	withFollowers := heapBytesAllowed(resourceUsage{}, resourceUsage{followers: 13 * 4}, 13, 130)

	// A heap profile of split-brain with these voters shows 70 MiB of buffers.
	if added := withFollowers - alone; added < 70<<20 || added > 2*70<<20 {
		t.Errorf("52 followers add %d MiB, want between 70 and 140", added>>20)
	}
}
