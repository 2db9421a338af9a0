// Package show formats values, and prints the progress, messages and tables that commands of several subjects share.
package show
