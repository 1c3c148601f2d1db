// Package table manages Apache Iceberg tables in a directory, on S3 or in a REST catalog. It is independent of the
// ledger format.
//
// A commit updates rows and properties atomically. It fails with ErrConflict if another writer has changed the rows
// since the table was loaded, and is never retried on top of that change. In a directory and on S3, tables use
// Iceberg's Hadoop catalog layout: version N exists once metadata/vN.metadata.json does. A hard link or a conditional
// PUT creates that file, so there is no lock for a crash to leave behind. Only engines read metadata/version-hint.text;
// each commit and each call of Create repairs it.
//
// Maintain merges a day's small files at every 16th snapshot. It expires a snapshot one to two hours after the next one
// replaced it, so a reader has an hour; the table property history.expire.max-snapshot-age-ms changes that. It then
// removes orphans older than three days.
//
// Two jobs are left to an engine. Maintain does not merge files that have delete files (Spark: rewrite_data_files), and
// it does not look for orphans in a REST catalog, where others may own files in a table's directory (Spark:
// remove_orphan_files). An engine's own Hadoop catalog does not commit atomically on S3 or in a local directory, so
// stop this package's writers while an engine writes there.
package table
