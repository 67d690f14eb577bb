# One image for every node. Build it from the root of the repository:
#
#   $ docker build -f deploy/Dockerfile -t p2pgan:local .
#
# For NVIDIA GPUs, add `--build-arg TORCH=cu132`. That PyTorch brings its own CUDA, so the host needs
# only a driver and NVIDIA's Container Toolkit. docs/guides/install.md names the oldest card and driver.
#
# Tested (tests/tools/test_deploy.py): the files that it copies are there, and its health check asks
# for what a node answers. UNTESTED: the build itself.
FROM python:3.15-slim

# The build of PyTorch, by the name of its package index.
ARG TORCH=cpu

WORKDIR /src
COPY pyproject.toml constraints.txt README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE ./
COPY p2pgan p2pgan
COPY topologies topologies
COPY docs docs
COPY deploy deploy
COPY examples examples
RUN pip install --no-cache-dir -c constraints.txt torch --index-url "https://download.pytorch.org/whl/$TORCH" \
    && pip install --no-cache-dir -c constraints.txt '.[privacy,dicom,nifti,tiff]' \
    && useradd --create-home --uid 10001 p2pgan \
    && install -d -o p2pgan /var/lib/p2pgan /var/lib/p2pgan-keys
COPY deploy/start-node.sh /usr/local/bin/

USER p2pgan
# A site's notes, such as where its privacy account is, go into the volume.
ENV XDG_STATE_HOME=/var/lib
# So do pretrained weights, downloaded data sets and fitted images.
ENV XDG_CACHE_HOME=/var/lib/p2pgan/cache
EXPOSE 5550 9464
VOLUME /var/lib/p2pgan
HEALTHCHECK --interval=10s --timeout=5s --start-period=12h --retries=12 \
    CMD ["python", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:9464/healthz', timeout=3)"]
ENTRYPOINT ["start-node.sh"]
