//go:build !linux

package measure

// useHugePages does nothing, because only Linux takes such advice.
func useHugePages(int64) {}
