package main

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"os"
	"path"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// writeArchive writes the image as an OCI archive.
func writeArchive(file string, img v1.Image, tags []string) error {
	dir, err := os.MkdirTemp("", "mkimage")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	folder, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	for _, tag := range tags {
		if _, err := name.NewTag(tag, name.StrictValidation); err != nil {
			return err
		}
		names := map[string]string{"io.containerd.image.name": tag, "org.opencontainers.image.ref.name": tag}
		if err := folder.AppendImage(img, layout.WithAnnotations(names)); err != nil {
			return err
		}
	}
	if err := addDockerManifest(folder, img, tags); err != nil {
		return err
	}
	out, err := os.Create(file)
	if err != nil {
		return err
	}
	archive := tar.NewWriter(out)
	return errors.Join(archive.AddFS(os.DirFS(dir)), archive.Close(), out.Close())
}

// addDockerManifest adds the file that "docker load" needs unless Docker stores its images in containerd.
func addDockerManifest(folder layout.Path, img v1.Image, tags []string) error {
	manifest, err := img.Manifest()
	if err != nil {
		return err
	}
	blob := func(of v1.Descriptor) string { return path.Join("blobs", of.Digest.Algorithm, of.Digest.Hex) }
	entry := tarball.Descriptor{Config: blob(manifest.Config), RepoTags: tags}
	for _, layer := range manifest.Layers {
		entry.Layers = append(entry.Layers, blob(layer))
	}
	data, err := json.Marshal(tarball.Manifest{entry})
	if err != nil {
		return err
	}
	return folder.WriteFile("manifest.json", data, 0o644)
}
