// Package imagefile moves disks between files and a host. It unpacks, checks and converts image files for an import, and
// writes the files of an export. Start reading at [Import] and [NewExport].
package imagefile
