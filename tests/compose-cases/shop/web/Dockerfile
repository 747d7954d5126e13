FROM judged
ARG VERSION=1
RUN echo "$VERSION" > /version && cat /proc/sys/kernel/random/uuid > /built
COPY index.html /www/
